"""Wheel check: a wheel must hold every file of the package, and nothing else.

A build backend that forgets the ``.sql`` files makes a wheel that imports, and then fails.
"""

from __future__ import annotations

import sys
import zipfile
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parent.parent
PACKAGE = "django_pgjobs"
#: Files that the wheel must have in any case, even if the checkout lacks them.
NEEDED = (f"{PACKAGE}/__init__.py", f"{PACKAGE}/py.typed")
#: Files that the build installs under another name.
MOVED = {f"{PACKAGE}/celery/plugin.py": "_django_pgjobs_celery.py"}


def differences(wheel: Path) -> list[str]:
    """Return the differences between a wheel and the package in the checkout, as sentences.

    Args:
        wheel: the file.
    """
    with zipfile.ZipFile(wheel) as opened:
        held = {name for name in opened.namelist() if not name.endswith("/")}
    wanted = {
        path.relative_to(CHECKOUT).as_posix()
        for path in (CHECKOUT / PACKAGE).rglob("*")
        if path.is_file() and "__pycache__" not in path.parts
    }
    wanted = {MOVED.get(name, name) for name in wanted}
    metadata = {name for name in held if name.split("/", 1)[0].endswith(".dist-info")}
    return [
        *(f"{name} is not in the wheel." for name in sorted({*wanted, *NEEDED} - held)),
        *(f"{name} is in the wheel." for name in sorted(held - wanted - metadata)),
    ]


def main() -> int:
    """Check the wheel in the directory on the command line; return the exit status."""
    wheels = list(Path(sys.argv[1]).glob("*.whl"))
    found = [sentence for wheel in wheels for sentence in differences(wheel)]
    if not wheels:
        found = [f"There is no wheel in {sys.argv[1]}."]
    print("\n".join(found) or "The wheel holds the package and nothing else.")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
