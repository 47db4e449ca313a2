"""The list of released commits, and access to their code through git."""

from __future__ import annotations

import io
import os
import subprocess
import tarfile
import tomllib
from dataclasses import dataclass
from pathlib import Path

import pytest

from tools.upstream_tests import unpack

_LISTED = tomllib.loads(Path(__file__).with_name("releases.toml").read_text(encoding="utf-8"))


@dataclass(frozen=True)
class Release:
    """A released commit, and the format of the database that it creates."""

    commit: str
    format: int

    def __str__(self):
        return self.commit[:7]


RELEASES = [Release(**release) for release in _LISTED["release"]]
#: The only release that a rolling deploy starts from, and that a rollback returns to.
PREVIOUS = RELEASES[-1]
CHECKSUMS = _LISTED["checksums"]


def last_of_format(number):
    """Return the last release that creates a database of this format."""
    return [release for release in RELEASES if release.format == number][-1]


def git(*arguments):
    """Run git at the top of the repository; return its output, or None if it fails.

    tox runs the tests from a copy in a subfolder of the repository.
    """
    try:
        top = subprocess.check_output(
            ["git", "rev-parse", "--show-toplevel"],
            cwd=Path(__file__).parent,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        return subprocess.check_output(
            ["git", *arguments], cwd=top.strip(), stderr=subprocess.DEVNULL
        )
    except (OSError, subprocess.CalledProcessError):
        return None


def extract(release, folder):
    """Extract a release into a folder. Without the commit the test is skipped, but fails in CI."""
    archive = git("archive", release.commit)
    if archive is None:
        reason = f"git does not have the released commit {release}: run git fetch --unshallow."
        pytest.fail(reason) if "CI" in os.environ else pytest.skip(reason)
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        unpack(files, folder)
    return folder
