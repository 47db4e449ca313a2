"""Find another Python interpreter, on the path or in pyenv."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable
from pathlib import Path


def find_python(versions: Iterable[str]) -> str | None:
    """Return an interpreter of the first version that is installed, such as ``3.12``."""
    folders = [Path(folder) for folder in os.get_exec_path()]
    folders += Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv")).glob("versions/*/bin")
    candidates = (folder / f"python{version}" for version in versions for folder in folders)
    return next((str(candidate) for candidate in candidates if _runs(candidate)), None)


def _runs(interpreter: Path) -> bool:
    """Return whether the program runs: pyenv has shims on the path for inactive versions."""
    if not interpreter.exists():
        return False
    return (
        subprocess.run([interpreter, "-c", ""], check=False, capture_output=True).returncode == 0
    )
