"""The gate checker finds violations, and excuses zombies."""

from __future__ import annotations

import pytest

from tests.chaos.gates import GateJudge
from tests.ledger import Gates, Ledger, Noted

SEATED = Gates(seats={"api": (2, 3)})
IN_LINE = Gates(line="account")

#: The gates of jobs 1 and 2, and what is wrong if they run at once.
CASES = [
    (SEATED, SEATED, "job 2 made it 4 of 3 at api"),
    (IN_LINE, IN_LINE, "job 2 overtook job 1 in account"),
    (Gates(), Gates(parents=[1]), "job 2 began before its parent 1 had ended"),
]


def problems(first, second, events, touched=()):
    """Judge events such as ``start 2 1``: of job 2, in its first claim."""
    words = [event.split() for event in events.split(",")]
    ledger = Ledger(
        events=[Noted(int(job), int(claim), name, pid=1) for name, job, claim in words],
        gates=[("token", 1, first), ("token", 2, second)],
    )
    return GateJudge(ledger, committed={"token"}, touched=touched).problems()


@pytest.mark.parametrize(("first", "second", "problem"), CASES)
def test_an_overlap_is_found_unless_a_lease_may_have_been_lost(first, second, problem):
    overlap = "start 1 1, start 2 1, end 1 1, end 2 1"
    zombie = "start 1 1, start 1 2, end 1 2, start 2 1, end 1 1, end 2 1"

    assert problems(first, second, overlap) == [problem]
    assert problems(first, second, overlap, touched={1}) == []
    assert problems(first, second, zombie) == []


def test_the_child_of_a_dead_parent_is_found():
    child = Gates(parents=[1], wants_success=True)

    assert problems(Gates(), child, "start 1 1, start 2 1") == [
        "job 2 began though its parent 1 had not succeeded"
    ]
