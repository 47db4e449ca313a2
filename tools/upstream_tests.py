"""Fetch the tests of Django's Tasks framework and of Celery, which we run against our code.

They are in the source distributions only. They are fetched once for each version, and kept
beside the fetched servers, outside git.
"""

from __future__ import annotations

import fcntl
import subprocess
import sys
import tarfile
import tempfile
from importlib.metadata import version
from pathlib import Path

from tools.postgres_binaries import home


class FetchError(Exception):
    """A source distribution could not be fetched."""


def find_tests(distribution: str, folder: str) -> Path:
    """Return a directory with one package of an installed distribution's tests, and no other.

    Args:
        distribution: its name on PyPI.
        folder: the path of the package in the source distribution.

    Raises:
        FetchError: they are not here, and cannot be fetched.
    """
    target = home() / f"{distribution.lower()}-tests-{version(distribution)}"
    target.parent.mkdir(parents=True, exist_ok=True)
    with (target.parent / f"{target.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            _fetch(distribution, folder, target)
    return target


def unpack(
    tar: tarfile.TarFile, folder: Path, members: list[tarfile.TarInfo] | None = None
) -> None:
    """Extract an archive, with the safety filter of Python 3.11.4 and later if there is one."""
    if hasattr(tarfile, "data_filter"):
        tar.extraction_filter = tarfile.data_filter
    tar.extractall(folder, members)  # noqa: S202


def _fetch(distribution: str, folder: str, target: Path) -> None:
    with tempfile.TemporaryDirectory(dir=target.parent) as work:
        with tarfile.open(_downloaded_source(distribution, Path(work))) as tar:
            members = [one for one in tar if one.name.partition("/")[2].startswith(f"{folder}/")]
            unpack(tar, Path(work), members)
        (package,) = Path(work).glob(f"*/{folder}")
        # A single step, so that an interrupted download leaves nothing behind.
        package.parent.rename(target)


def _downloaded_source(distribution: str, directory: Path) -> Path:
    command = [sys.executable, "-m", "pip", "--disable-pip-version-check", "download", "--quiet"]
    command += ["--no-deps", f"--no-binary={distribution}", f"--dest={directory}"]
    command += [f"{distribution}=={version(distribution)}"]
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    if done.returncode != 0:
        raise FetchError(f"The source of {distribution} could not be fetched:\n{done.stderr}")
    (source,) = directory.glob("*.tar.gz")
    return source
