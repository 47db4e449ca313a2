"""``make compatibility`` runs today's package, and accepts only the failures that are listed."""

from __future__ import annotations

import pytest

import django_pgjobs
from tests.releases.behavior.running import judge, run_tests, stage
from tests.releases.catalog import RELEASES


@pytest.mark.parametrize(
    ("outcomes", "problems"),
    [
        ({"other": "passed", "listed": "failed"}, 0),
        ({"other": "passed", "unlisted": "failed"}, 1),
        ({"other": "skipped"}, 1),
    ],
)
def test_only_listed_failures_are_accepted(outcomes, problems):
    assert len(judge(outcomes, {"listed": "A reason."})) == problems


@pytest.mark.process
def test_a_releases_tests_get_todays_package_and_a_failed_import_counts(tmp_path):
    folder = stage(RELEASES[3], tmp_path)
    (folder / "test_gone.py").write_text("import django_pgjobs.gone", encoding="utf-8")
    (folder / "test_version.py").write_text(
        "from django_pgjobs import __version__\n"
        f"def test(): assert __version__ == {django_pgjobs.__version__!r}",
        encoding="utf-8",
    )

    outcomes = run_tests(folder, "test_gone.py", "test_version.py")

    assert outcomes == {"test_gone.py": "failed", "test_version.py::test": "passed"}
