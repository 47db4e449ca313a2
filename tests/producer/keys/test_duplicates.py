"""What ``replace`` does about the unfinished jobs that have its key."""

from __future__ import annotations

import pytest

from django_pgjobs.producer.keys.duplicates import (
    duplicates_to_change,
    has_conflict,
    inserts_new_job,
    protected_duplicates,
    supersedes_duplicates,
)
from django_pgjobs.store.keys.unique_keys import Duplicate
from tests.app.jobs import noop

SKIP, CORRECT = {"if_started": "skip"}, {"if_missing": "skip"}


def request(options):
    return noop.using(unique_key="k", replace=True, **options).prepare().row


def duplicates(states, **fields):
    return [Duplicate(1, 1, state, **fields) for state in states.split()]


@pytest.mark.parametrize(
    ("options", "states", "changed", "is_added"),
    [
        ({}, "running", "", True),
        ({}, "started expired", "started expired", True),
        ({}, "waiting started expired", "waiting started", False),
        ({}, "following running", "following", True),
        (SKIP, "expired", "expired", True),
        (SKIP, "finished", "", False),
        (SKIP, "waiting started", "waiting", False),
        (SKIP, "following started", "following", False),
        (CORRECT, "expired", "", False),
    ],
    ids=str,
)
def test_the_states_decide_which_jobs_change_and_whether_one_is_added(
    options, states, changed, is_added
):
    job, found = request(options), duplicates(states)

    assert (duplicates_to_change(job, found), inserts_new_job(job, found)) == (
        duplicates(changed),
        is_added,
    )


@pytest.mark.parametrize("state", ["running", "started"])
def test_skipping_protects_a_started_job_unless_it_is_already_superseded(state):
    found = duplicates("waiting finished") + duplicates(state, is_superseded=True)

    assert supersedes_duplicates(request(SKIP), found)
    assert not supersedes_duplicates(request(SKIP), found + duplicates(state))


@pytest.mark.parametrize("state", ["running", "started", "finished"])
def test_a_started_job_counts_even_if_it_only_shares_the_key(state):
    found = duplicates(state)

    assert has_conflict(found)
    assert protected_duplicates(request(SKIP), found) == found
