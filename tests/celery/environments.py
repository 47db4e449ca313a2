"""Virtual environments for programs that limit the versions of other packages."""

from __future__ import annotations

import os
import subprocess
import sys
import venv
from collections.abc import Mapping
from pathlib import Path

ROOT = Path(__file__).parents[2]


def install(folder: Path) -> Path:
    """Return the Python that has a folder's requirements. Install them if they have changed."""
    home, wanted = ROOT / ".postgres" / f"celery-{folder.name}", folder / "requirements.txt"
    python, installed = home / "bin" / "python", home / wanted.name
    pip = [python, "-m", "pip", "install", "--quiet", "--no-compile"]
    if not installed.exists() or installed.read_text() != wanted.read_text():
        venv.create(home, clear=True, with_pip=True)
        subprocess.run([*pip, "--requirement", wanted, "--editable", ROOT], check=True)
        installed.write_text(wanted.read_text())
    else:
        # The entry points may have changed, or be those of another checkout.
        subprocess.run([*pip, "--no-deps", "--editable", ROOT], check=True)
    return python


def run_scenarios(python: Path, folder: Path, environment: Mapping[str, str]) -> int:
    """Run a folder's scenarios.py with the command line's arguments. Return the exit code."""
    pytest = [python, "-m", "pytest", "-c", os.devnull, "--rootdir=.", "--noconftest", "-v"]
    command = [*pytest, folder / "scenarios.py", *sys.argv[1:]]
    return subprocess.run(command, cwd=ROOT, env=environment, check=False).returncode
