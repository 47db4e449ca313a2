"""The public API only grows. The package ``surface`` explains the lines of the snapshot."""

from __future__ import annotations

from pathlib import Path

import pytest

import django_pgjobs
from tests.fixtures.database import database
from tests.releases.catalog import RELEASES
from tests.releases.surface import ROOT, SNAPSHOT, broken, read_snapshot, read_surface

pytestmark = pytest.mark.django_db

REGENERATE = "Run python -m tests.releases.surface, and commit the added lines."


@pytest.fixture(scope="module")
def today(conninfo):
    # Not below the root where the tests run against the wheel.
    package = Path(django_pgjobs.__file__).parents[1]
    with database(conninfo, "surface", empty=True) as empty:
        return read_surface(package=package, checkout=ROOT, conninfo=empty)


def expect_none(facts, advice):
    if facts:
        pytest.fail("\n".join([advice, *sorted(facts)]), pytrace=False)


@pytest.mark.slow
def test_everything_in_the_snapshot_still_holds(today):
    expect_none(
        broken(read_snapshot(), today.available),
        "Programs may rely on these facts. Restore them, with an alias if a name has changed:",
    )


@pytest.mark.slow
def test_the_snapshot_has_all_that_is_public_today(today):
    expect_none(today.public - read_snapshot(), f"These facts are new. {REGENERATE}")


@pytest.mark.slow
def test_the_snapshot_has_all_that_the_last_release_offered(code_of, conninfo):
    """That release passed these tests, so it offered everything that the earlier ones did."""
    release = RELEASES[-1]
    folder = code_of(release)
    with database(conninfo, "surface", empty=True) as empty:
        released = read_surface(package=folder, checkout=folder, conninfo=empty)

    expect_none(released.public - read_snapshot(), f"{release} offered these facts. {REGENERATE}")


def test_the_snapshot_is_sorted_and_has_no_duplicates():
    assert SNAPSHOT.read_text(encoding="utf-8").splitlines() == sorted(read_snapshot()), REGENERATE


@pytest.mark.parametrize(
    ("now", "holds"),
    [
        ({"call f(a, b)"}, True),
        ({"call f(a)"}, True),
        ({"call f(a, b, c)", "call f()"}, True),
        ({"call f(a, b, c)"}, False),
        ({"call f(a, c)"}, False),
        ({"await f(a, b)"}, False),
        ({"call g(a, b)"}, False),
    ],
)
def test_a_call_holds_while_no_other_argument_is_required(now, holds):
    assert broken({"call f(a, b)"}, now) == ([] if holds else ["call f(a, b)"])
