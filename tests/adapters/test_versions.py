"""A worker warns about a Python or Django that is newer than the tested ones."""

from __future__ import annotations

import tomllib

import pytest

from django_pgjobs.adapters.versions import NEWEST_TESTED
from django_pgjobs.worker.startup_checks import StartupChecks
from tests.worker.options import worker_options

pytestmark = pytest.mark.quick


@pytest.fixture
def start(monkeypatch, caplog):
    """Return a function that checks a worker on some versions, and returns its warnings."""

    def start(python, django):
        monkeypatch.setattr("platform.python_version", lambda: python)
        monkeypatch.setattr("django.__version__", django)
        options = worker_options()
        StartupChecks(worker_id="w", options=options, maintains=False, sends_alerts=False).run([])
        return caplog.messages

    return start


@pytest.mark.parametrize(
    ("python", "django", "named"),
    [
        ("3.16.0a1", "6.1", ["3.16.0a1"]),
        ("3.11.2", "6.2", ["6.2"]),
        ("4.0.0", "7.0.1", ["4.0.0", "7.0.1"]),
    ],
)
def test_untested_versions_get_one_warning(start, python, django, named):
    (warning,) = start(python, django)

    assert [version for version in (python, django) if version in warning] == named


def test_a_patch_release_of_a_tested_version_gets_none(start):
    assert start("3.15.9", "6.1.12") == []


@pytest.mark.parametrize("name", NEWEST_TESTED)
def test_the_tested_versions_are_the_advertised_ones(name, pytestconfig):
    project = tomllib.loads(pytestconfig.inipath.read_text(encoding="utf-8"))["project"]
    versions = [line.partition(f"{name} :: ")[2] for line in project["classifiers"]]
    newest = max(version for version in versions if version[:1].isdigit())

    assert newest.endswith(NEWEST_TESTED[name])
