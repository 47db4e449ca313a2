"""``make compatibility`` runs today's package, and accepts only the failures that are listed."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import django_pgjobs
from tests.releases.behavior.renaming import Renames, renames_since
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
    assert len(judge(outcomes, {"listed": "A reason."}, must_all_run=True)) == problems


@pytest.mark.parametrize(("must_all_run", "problems"), [(True, 1), (False, 0)])
def test_only_an_earlier_releases_test_may_miss_a_private_name(must_all_run, problems):
    outcomes = {"other": "passed", "private": "moved"}

    assert len(judge(outcomes, {}, must_all_run=must_all_run)) == problems


EXAMPLES = Renames(
    modules={"worker.old": "worker.new"},
    names={"worker.old.Old": "New", "store.rows.key_of": "read_key"},
    members={"futile": "failed_picks"},
    members_by_file={"tests/test_due.py": {"owed": "unreported"}},
)


@pytest.mark.parametrize(
    ("released", "today"),
    [
        (
            "from django_pgjobs.worker.old import Old",
            "from django_pgjobs.worker.new import New as Old",
        ),
        (
            "from django_pgjobs.worker import old\nold.Old",
            "from django_pgjobs.worker import new as old\nold.New",
        ),
        ("f(futile=pool.futile)", "f(failed_picks=pool.failed_picks)"),
        ("f(pool.futile, 'futile')", "f(pool.failed_picks, 'futile')"),
    ],
)
def test_renames_change_identifiers_and_import_paths(released, today):
    assert EXAMPLES.apply(released) == today


@pytest.mark.parametrize(
    "source",
    [
        'path = "django_pgjobs.worker.old.Old"',
        "from django_pgjobs.store.keys import key_of",
        "from other.worker.old import Old",
        "rows.key_of(futile_picks)",
    ],
)
def test_renames_leave_strings_and_namesakes_alone(source):
    assert EXAMPLES.apply(source) == source


def test_a_name_with_namesakes_changes_only_in_its_file():
    assert EXAMPLES.apply("due.owed", "tests/test_due.py") == "due.unreported"
    assert EXAMPLES.apply("bill.owed", "tests/test_bills.py") == "bill.owed"


def test_a_release_gets_only_the_renames_that_came_after_it():
    renamed = {
        str(release): {old for renames in renames_since(release) for old in renames.members}
        for release in RELEASES
    }

    assert "is_hurried" in renamed["1701a7b"] & renamed["ffa5a9c"]
    assert "is_hurried" not in renamed["9438a2e"]


def test_no_rename_hides_the_loss_of_a_public_name():
    snapshot = Path(__file__).with_name("surface").joinpath("snapshot.txt").read_text("utf-8")
    code = re.findall(r"^\w+ (django_pgjobs\b.*)", snapshot, re.MULTILINE)
    words = {word for line in code for word in re.findall(r"\w+", line)}
    paths = {line.split()[0] for line in code}

    for renames in renames_since(RELEASES[0]):
        assert renames.members.keys() & words == set()
        assert [path for path in paths if renames.new_path(path) != path] == []


CASES = f"""
import pytest

import django_pgjobs
from django_pgjobs import conf

def test_version(): assert django_pgjobs.__version__ == {django_pgjobs.__version__!r}
def test_listed(): assert False
def test_listed_is_only_a_prefix(): assert False
def test_private_import(): from django_pgjobs.conf import vanished
def test_private_attribute(): conf.get_settings()._vanished
def test_private_patch(monkeypatch): monkeypatch.setattr(conf, "_VANISHED", 1)
def test_other_library(): pytest.vanished

def test_public_name(monkeypatch):
    monkeypatch.delattr(django_pgjobs.JobContext, "is_final")
    django_pgjobs.JobContext.is_final

def test_error_in_the_package(monkeypatch):
    monkeypatch.delattr(conf.PgJobsSettings, "from_mapping")
    conf.get_shards.__wrapped__()
"""


@pytest.mark.exhaustive
def test_a_releases_tests_get_todays_package_and_only_private_names_are_excused(tmp_path):
    folder = stage(RELEASES[-1], tmp_path, listed=["test_cases.py::test_listed"])
    files = {
        "test_cases.py": CASES,
        "test_gone.py": "import django_pgjobs.gone\ndef test_a(): ...\ndef test_b(): ...",
        "test_broken.py": "import no_such_library",
    }
    for name, source in files.items():
        (folder / name).write_text(source, encoding="utf-8")

    outcomes = run_tests(folder, "-n", "1", *files)

    assert outcomes == {
        "test_cases.py::test_version": "passed",
        "test_cases.py::test_listed": "listed",
        "test_cases.py::test_listed_is_only_a_prefix": "failed",
        "test_cases.py::test_private_import": "moved",
        "test_cases.py::test_private_attribute": "moved",
        "test_cases.py::test_private_patch": "moved",
        "test_cases.py::test_other_library": "failed",
        "test_cases.py::test_public_name": "failed",
        "test_cases.py::test_error_in_the_package": "failed",
        "test_gone.py::test_a": "moved",
        "test_gone.py::test_b": "moved",
        "test_broken.py": "failed",
    }
