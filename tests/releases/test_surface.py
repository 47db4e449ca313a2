"""No public name is lost by accident. The package ``surface`` explains the snapshot."""

from __future__ import annotations

import pytest

from tests.fixtures.database import database
from tests.releases.surface import SNAPSHOT, broken, read_snapshot, read_surface

pytestmark = pytest.mark.django_db

REGENERATE = "Run python -m tests.releases.surface, and commit the snapshot."


@pytest.fixture(scope="module")
def today(conninfo):
    with database(conninfo, "surface", empty=True) as empty:
        return read_surface(empty)


def expect_none(facts, advice):
    if facts:
        pytest.fail("\n".join([advice, *sorted(facts)]), pytrace=False)


@pytest.mark.slow
def test_everything_in_the_snapshot_still_holds(today):
    expect_none(
        broken(read_snapshot(), today),
        "Programs may rely on these facts. Restore them, unless users gain from the break. Then "
        f"give the changelog the upgrade step. {REGENERATE}",
    )


@pytest.mark.slow
def test_the_snapshot_has_all_that_is_public_today(today):
    expect_none(today - read_snapshot(), f"These facts are new. {REGENERATE}")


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
