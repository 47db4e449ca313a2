"""``make compatibility`` runs released examples on today's package, and hides no failure."""

from __future__ import annotations

import pytest

from tests.releases.catalog import PREVIOUS
from tests.releases.compatibility import RELEASED, run_tests, stage_examples
from tools.stage_tests import CHECKOUT

pytestmark = [
    pytest.mark.exhaustive,
    pytest.mark.skipif(not (CHECKOUT / "django_pgjobs").exists(), reason="needs the source"),
]

LISTED = f"""
[{PREVIOUS}]
"tests/test_cases.py::test_broken" = "On purpose."
"tests/test_cases.py::test_repaired" = "On purpose."
"tests/gone/test_import.py" = "On purpose."
"""

CASES = """
def test_broken(): assert False
def test_broken_too(): assert False
def test_repaired(): ...
"""


@pytest.fixture(scope="module")
def staged(tmp_path_factory):
    folder = tmp_path_factory.mktemp("examples")
    stage_examples(folder)
    (folder / "tests/releases/exceptions.toml").write_text(LISTED)
    (folder / "tests/test_cases.py").write_text(CASES)
    (folder / "tests/gone").mkdir()
    (folder / "tests/gone/test_import.py").write_text("import django_pgjobs.gone")
    return folder


def contents(path):
    files = [file for file in (path, *path.rglob("*")) if file.is_file()]
    return {file.relative_to(path): file.read_bytes() for file in files if file.suffix != ".pyc"}


def test_the_examples_are_the_releases_and_the_package_is_todays(staged, previous):
    for path in RELEASED:
        assert contents(staged / path) == contents(previous / path), path
    assert contents(staged / "django_pgjobs") == contents(CHECKOUT / "django_pgjobs")


@pytest.mark.parametrize(
    ("test", "status"),
    [
        ("test_broken", pytest.ExitCode.OK),
        ("test_broken_too", pytest.ExitCode.TESTS_FAILED),
        ("test_repaired", pytest.ExitCode.TESTS_FAILED),
    ],
)
def test_exactly_the_listed_tests_must_fail(staged, test, status):
    assert run_tests(staged, f"tests/test_cases.py::{test}") == status


def test_a_listed_file_is_not_imported(staged):
    assert run_tests(staged, "tests/gone") == pytest.ExitCode.NO_TESTS_COLLECTED
