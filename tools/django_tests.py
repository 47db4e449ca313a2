"""Fetch Django's own tests of its Tasks framework, which our tests inherit from.

They are in Django's source distribution only. They are fetched once for each version, and kept
beside the fetched servers, outside git.
"""

from __future__ import annotations

import fcntl
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import django

from tools.postgres_binaries import home


class DjangoTestsError(Exception):
    """Django's source distribution could not be fetched."""


def find_django_tests() -> Path:
    """Return a folder with the package ``tasks`` of the installed Django's tests, and no other.

    Raises:
        DjangoTestsError: they are not here, and cannot be fetched.
    """
    target = home() / f"django-tests-{django.get_version()}"
    target.parent.mkdir(parents=True, exist_ok=True)
    with (target.parent / f"{target.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            _fetch(target)
    return target


def _fetch(target: Path) -> None:
    with tempfile.TemporaryDirectory(dir=target.parent) as work:
        with tarfile.open(_downloaded_source(Path(work))) as tar:
            members = [member for member in tar if "/tests/tasks/" in member.name]
            tar.extractall(work, members, filter="data")
        (tasks,) = Path(work).glob("*/tests/tasks")
        # A single step, so that an interrupted download leaves nothing behind.
        tasks.parent.rename(target)


def _downloaded_source(directory: Path) -> Path:
    command = [sys.executable, "-m", "pip", "--disable-pip-version-check", "download", "--quiet"]
    command += ["--no-deps", "--no-binary=Django", f"--dest={directory}"]
    done = subprocess.run(
        [*command, f"Django=={django.get_version()}"], check=False, capture_output=True, text=True
    )
    if done.returncode != 0:
        raise DjangoTestsError(f"Django's source could not be fetched:\n{done.stderr}")
    (source,) = directory.glob("*.tar.gz")
    return source
