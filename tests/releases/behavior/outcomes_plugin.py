"""A pytest plugin that runs inside a staged release, so it can't import today's tests.

It leaves out the tests in ``listed.json``, and writes each test's outcome to ``outcomes.json``:

- ``passed``, ``skipped`` or ``failed``;
- ``listed`` if it was left out;
- ``moved`` if the test itself asked for a name of the package that is gone, and that isn't in
  the release's snapshot of its public API.
"""

from __future__ import annotations

import json
import re
import traceback
from functools import cache
from pathlib import Path
from types import ModuleType

import pytest

ROOT = Path(__file__).parent
PACKAGE = "django_pgjobs"
LISTED = "Listed in exceptions.toml."


def pytest_collection_modifyitems(items):
    listed = set(json.loads((ROOT / "listed.json").read_text(encoding="utf-8")))
    for item in items:
        function = item.nodeid.partition("[")[0]
        # Some of them would wait for minutes for what no longer happens.
        if item.nodeid in listed or function in listed:
            item.add_marker(pytest.mark.skip(reason=LISTED))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    report = yield
    report.has_moved = report.failed and call.excinfo and lacks_private_name(call.excinfo.value)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    report = yield
    if report.failed:
        error = report.call.excinfo.value
        # pytest wraps an ImportError.
        report.has_moved = lacks_private_name(error.__cause__ or error)
    return report


def lacks_private_name(error):
    """Return whether a test failed because it uses a private name that the package has lost."""
    frames = traceback.extract_tb(error.__traceback__)
    if any(Path(frame.filename).is_relative_to(ROOT / PACKAGE) for frame in frames):
        return False
    path = _missing_path(error)
    if path is None or path.partition(".")[0] != PACKAGE:
        return False
    # By its last part, because a public class is seldom defined where it is imported from.
    return path.rpartition(".")[2] not in _public_names()


def _missing_path(error):
    if isinstance(error, ModuleNotFoundError):
        return error.name
    if isinstance(error, ImportError):
        match = re.match(r"cannot import name '(\w+)'", str(error))
        return match and f"{error.name}.{match[1]}"
    if not isinstance(error, AttributeError):
        return None
    if error.name is None:
        # monkeypatch and mock name their target only in the message.
        match = re.search(rf"({PACKAGE}[\w.]*).* attribute '(\w+)'$", str(error))
        return match and f"{match[1]}.{match[2]}"
    if isinstance(error.obj, ModuleType):
        return f"{error.obj.__name__}.{error.name}"
    return f"{getattr(error.obj, '__module__', '')}.{error.name}"


@cache
def _public_names():
    snapshot = (ROOT / "tests/releases/surface/snapshot.txt").read_text(encoding="utf-8")
    return set(re.findall(r"\.(\w+)", snapshot))


def pytest_terminal_summary(terminalreporter):
    outcomes = {}
    # The last kind wins: a test that passes may still have an error in its teardown.
    for kind in ("passed", "skipped", "error", "failed"):
        for report in terminalreporter.stats.get(kind, ()):
            outcomes |= _outcomes_in(report)
    (ROOT / "outcomes.json").write_text(json.dumps(outcomes), encoding="utf-8")


def _outcomes_in(report):
    if report.skipped and LISTED in report.longreprtext:
        return {report.nodeid: "listed"}
    if not getattr(report, "has_moved", False):
        return {report.nodeid: report.outcome}
    if report.when != "collect":
        return {report.nodeid: "moved"}
    # A failed import costs every test of its file, or of its folder for a conftest.py.
    path = ROOT / report.nodeid
    return {
        f"{file.relative_to(ROOT)}::{name}": "moved"
        for file in (path.rglob("test_*.py") if path.is_dir() else [path])
        for name in re.findall(r"def (test\w*)", file.read_text(encoding="utf-8"))
    }
