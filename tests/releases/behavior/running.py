"""Stage a release's checkout with today's package in it, run its tests, and judge them."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.releases.catalog import extract, git
from tests.releases.sites import TODAY
from tools.postgres_binaries import home

from .renaming import renames_since

#: The tests that use the package as a project does, for a release that names no suite.
PROGRAMS = ["tests/acceptance", "tests/docs", "tests/example"]

#: The only reasons for which a released test may fail.
KINDS = ("corrected_result", "private_import", "addition")

_HERE = Path(__file__).parent
_LISTED = tomllib.loads((_HERE / "exceptions.toml").read_text(encoding="utf-8"))


def exceptions_of(release):
    """Return the reason for each of the release's tests that is expected to fail."""
    listed = _LISTED.get(str(release), {})
    return {
        test: f"{kind}: {reason}"
        for kind in KINDS
        for test, reason in listed.get(kind, {}).items()
    }


def stage(release, folder, listed=()):
    """Extract a release, and replace its package, which its tests also build wheels from."""
    extract(release, folder)
    _share_history(folder)
    # As root, the tests run their servers as another user.
    folder.chmod(0o755)
    shutil.rmtree(folder / "django_pgjobs")
    shutil.copytree(TODAY / "django_pgjobs", folder / "django_pgjobs")
    shutil.copy(_HERE / "outcomes_plugin.py", folder)
    (folder / "listed.json").write_text(json.dumps(list(listed)), encoding="utf-8")
    for path in (folder / "tests").rglob("*.py"):
        source = path.read_text(encoding="utf-8")
        for old, new in _LISTED["moved"].items():
            source = source.replace(f"from django_pgjobs.{old}", f"from django_pgjobs.{new}")
        for old, new in _LISTED["renamed"].items():
            source = source.replace(old, new)
        for renames in renames_since(release):
            source = renames.apply(source, path.relative_to(folder).as_posix())
        path.write_text(source, encoding="utf-8")
    return folder


def _share_history(folder):
    """Let the release's tests extract earlier releases. In CI, they fail if they can't."""
    objects = git("rev-parse", "--path-format=absolute", "--git-path", "objects")
    git("init", str(folder))
    (folder / ".git/objects/info/alternates").write_bytes(objects)


def run_tests(folder, *arguments):
    """Run pytest in a staged release; return each test's outcome by its id."""
    command = [sys.executable, "-m", "pytest", "-p", "outcomes_plugin", "-m", "", "--tb=short"]
    environment = os.environ | {"PYTHONPATH": str(folder), "PGJOBS_POSTGRES_HOME": str(home())}
    done = subprocess.run(
        [*command, "--continue-on-collection-errors", *arguments],
        cwd=folder,
        env=environment,
        check=False,
    )
    if done.returncode != pytest.ExitCode.TESTS_FAILED:
        done.check_returncode()
    return json.loads((folder / "outcomes.json").read_text(encoding="utf-8"))


def judge(outcomes, reasons, *, must_all_run):
    """Return a line for each unlisted failure.

    With ``must_all_run``, a test that misses a private name is a failure too.
    """
    problems = [] if "passed" in outcomes.values() else ["No test passed."]
    for test, outcome in sorted(outcomes.items()):
        if outcome == "failed" and test not in reasons:
            problems.append(f"FAILED: {test}")
        elif outcome == "moved" and must_all_run:
            problems.append(f"CAN'T RUN: {test}")
    return problems
