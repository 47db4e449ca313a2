"""Write the generated parts of the unreleased migration, from ``schema/``.

    make schema

``sql/<number>.functions.up.sql`` ships the functions with a fixed name that have changed since the
last release. It is the first operation of the unreleased migration.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import Final

from django_pgjobs.migrations._sql import FOLDER
from django_pgjobs.store.ddl import read_functions
from django_pgjobs.store.sql.expansion import expand

RELEASES: Final = Path(__file__).parent.parent / "tests/releases/releases.toml"

_DEFINITION: Final = re.compile(r"(?ms)^CREATE (?:OR REPLACE )?(FUNCTION (\w+)\(.*?\$\$;)")

_FUNCTIONS_HEADER: Final = """\
-- {name}: the functions that have changed. Written by `make schema`.
--
-- Locks: no table.
"""


@cache
def _read_checksums() -> dict[str, str]:
    return dict(tomllib.loads(RELEASES.read_text(encoding="utf-8"))["checksums"])


def is_released(path: Path) -> bool:
    """Return whether a file of the migrations has a checksum, and so must not change."""
    return path.relative_to(FOLDER.parent).as_posix() in _read_checksums()


def read_definitions(paths: Iterable[Path]) -> dict[str, str]:
    """Return the last ``CREATE FUNCTION`` of each function in some scripts."""
    scripts = "".join(path.read_text(encoding="utf-8") for path in sorted(paths))
    return {name: f"CREATE {text}" for text, name in _DEFINITION.findall(scripts)}


def generate_functions() -> dict[Path, str]:
    """Return the script that ships the changed functions, if there are any."""
    shipped = read_definitions(filter(is_released, FOLDER.glob("*.up.sql")))
    changed = {
        name: text
        for name, text in read_functions().items()
        if text != expand(shipped.get(name, ""))
    }
    if not changed:
        return {}
    latest = max(FOLDER.parent.glob("[0-9]*.py"))
    if is_released(latest):
        raise SystemExit(
            f"{', '.join(changed)} changed. Add a migration NNNN whose first operation is "
            'RunNamedSQL("NNNN.functions", state_operations=[]), and run this again.'
        )
    up = [_replacing(text) if name in shipped else text for name, text in changed.items()]
    stem = f"{latest.name[:4]}.functions"
    header = _FUNCTIONS_HEADER.format(name=stem)
    return {FOLDER / f"{stem}.up.sql": _join(header, up)}


def _replacing(definition: str) -> str:
    return definition.replace("CREATE", "CREATE OR REPLACE", 1)


def _join(header: str, statements: Iterable[str]) -> str:
    return header + "".join(f"\n{statement}\n" for statement in statements)


def main() -> None:
    """Write the files."""
    for path, text in generate_functions().items():
        path.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
