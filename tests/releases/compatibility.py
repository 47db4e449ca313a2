"""Run the last release's documented examples, unedited, on today's package.

The examples and the tests that follow them come from the release. Everything else is today's,
including the fixtures, which use private names. The arguments are options of pytest.

This module is also the pytest plugin that applies ``exceptions.toml``.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.releases.catalog import PREVIOUS, extract
from tools.postgres_binaries import home
from tools.stage_tests import CHECKOUT, stage

TESTS = ("tests/docs", "tests/example")
RELEASED = ("README.md", "docs", "example_project", *TESTS)
EXCEPTIONS = Path(__file__).with_name("exceptions.toml")


def read_exceptions():
    """Return the reason for each of the release's tests and test files that has to fail."""
    return tomllib.loads(EXCEPTIONS.read_text(encoding="utf-8")).get(str(PREVIOUS), {})


def pytest_ignore_collect(collection_path, config):
    path = collection_path.relative_to(config.rootpath).as_posix()
    return True if path in read_exceptions() else None


def pytest_collection_modifyitems(items):
    reasons = read_exceptions()
    for item in items:
        if reason := reasons.get(item.nodeid):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))


def stage_examples(folder):
    """Copy today's checkout into an empty folder, with the release's examples in place of ours."""
    # As root, the tests run their servers as another user.
    folder.chmod(0o755)
    stage(folder)
    shutil.copytree(CHECKOUT / "django_pgjobs", folder / "django_pgjobs")
    # The wheel leaves out what git ignores.
    shutil.copy(CHECKOUT / ".gitignore", folder)
    with TemporaryDirectory() as name:
        release = extract(PREVIOUS, Path(name))
        for path in RELEASED:
            if (folder / path).is_dir():
                shutil.rmtree(folder / path)
            shutil.move(release / path, folder / path)


def run_tests(folder, *arguments):
    """Run pytest in a staged folder, and return its exit code."""
    command = [sys.executable, "-m", "pytest", "-p", __spec__.name, "--tier", "all", *arguments]
    environment = os.environ | {"PYTHONPATH": str(folder), "PGJOBS_POSTGRES_HOME": str(home())}
    return subprocess.run(command, cwd=folder, env=environment, check=False).returncode


def main():
    with TemporaryDirectory(prefix="pgjobs-compatibility-") as name:
        folder = Path(name)
        stage_examples(folder)
        status = run_tests(folder, *TESTS, *sys.argv[1:])
        # A release's tests can't be fixed, and some need more CPU than the others leave them.
        if status == pytest.ExitCode.TESTS_FAILED:
            status = run_tests(folder, *TESTS, *sys.argv[1:], "--last-failed", "-n", "0")
    if status:
        print(
            f"An example of {PREVIOUS} doesn't run. Restore what it needs. If users gain from the "
            f"break, give the changelog the upgrade step, and list the test in {EXCEPTIONS}."
        )
    return status


if __name__ == "__main__":
    sys.exit(main())
