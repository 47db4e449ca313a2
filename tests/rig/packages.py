"""Folders in which a process runs today's tests with a chosen version of the package."""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import django_pgjobs
from tests.releases.catalog import RELEASES, extract, git
from tests.rig.processes import ROOT

#: Under tox, this is not the checkout.
TODAYS_PACKAGE = Path(django_pgjobs.__file__).parent

FIND_PACKAGE = "from importlib.util import find_spec; print(find_spec('django_pgjobs').origin)"


def copy_package(folder: Path, source: Path = TODAYS_PACKAGE) -> Path:
    """Return the ``code`` of a site: a copy, so that a restarted worker picks up no edits."""
    package = shutil.copytree(source, folder / "django_pgjobs")
    for name in ("tests", "tools"):
        (folder / name).symlink_to(ROOT / name)
    # Otherwise a search could silently test the installed package.
    found = subprocess.check_output([sys.executable, "-c", FIND_PACKAGE], cwd=folder, text=True)
    assert package.samefile(Path(found).parent), f"a process in {folder} imports {found}"
    return folder


def copy_revision(folder: Path, revision: str) -> Path:
    """Return the ``code`` of a site, with the package of a git revision."""
    archive = git("archive", revision, "django_pgjobs")
    assert archive, f"git has no revision {revision!r}."
    with TemporaryDirectory() as checkout:
        subprocess.run(["tar", "-x"], input=archive, cwd=checkout, check=True)
        return copy_package(folder, Path(checkout, "django_pgjobs"))


def copy_release(folder: Path, commit: str) -> Path:
    """Like ``copy_revision``, for a test, which is skipped if the clone lacks the release."""
    (release,) = [release for release in RELEASES if release.commit.startswith(commit)]
    with TemporaryDirectory() as checkout:
        return copy_package(folder, extract(release, Path(checkout)) / "django_pgjobs")


def add_package_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that ``copy_chosen_package`` reads."""
    add = parser.add_mutually_exclusive_group().add_argument
    add("--revision", help="test the package of a git revision")
    add("--checkout", type=Path, default=TODAYS_PACKAGE.parent, help="or that in this folder")


def copy_chosen_package(folder: Path, options: argparse.Namespace) -> Path:
    """Return the ``code`` of a site, with the package that the command line names."""
    if options.revision:
        return copy_revision(folder, options.revision)
    return copy_package(folder, options.checkout / "django_pgjobs")
