"""Decide what ``replace`` does about the jobs that already have its key. This runs no queries.

``job`` is always the new job, and its *duplicates* are the existing jobs with the same unique key.
Usually there is one duplicate, which hasn't started. It gets the new arguments, and nothing is
inserted. A duplicate that has started can't get them, so the option ``if_started`` chooses:

- "enqueue" inserts the new job, and *supersedes* the duplicate: it starts no further attempt.
- "skip" leaves the duplicate alone, and drops the new job.
- "raise" leaves it alone too, and raises an error.

replacement.py carries out these decisions.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ...store.enqueue import NewJob
from ...store.keys.unique_keys import Duplicate

# The values of ``Duplicate.state`` that the decisions depend on.

#: It hasn't started.
NOT_STARTED: Final = "waiting"
#: It hasn't started, and depends on another duplicate that has.
BEHIND_STARTED_DUPLICATE: Final = "following"
RUNNING: Final = "running"
#: It has had an attempt, and is waiting for the next one.
BETWEEN_ATTEMPTS: Final = "started"
#: It has run, and has finished during this enqueue.
JUST_FINISHED: Final = "finished"
#: It will never run, for example because it has expired.
WILL_NOT_RUN: Final = "expired"


def protected_duplicates(job: NewJob, duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the started duplicates because of which the enqueue is skipped or raises."""
    if if_started_option(job) == "enqueue":
        return []
    if not_started(duplicates):
        # These can take the new arguments, so the enqueue goes ahead.
        return []
    return ever_started(duplicates)


def supersedes_duplicates(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether this enqueue supersedes the duplicates that don't get its arguments."""
    if if_started_option(job) == "enqueue":
        return True
    # With "skip" or "raise", a duplicate that has started must be allowed to finish its retries.
    if reusable(duplicates):
        # One that an earlier replace has superseded has no retries left to protect.
        return all(duplicate.is_superseded for duplicate in in_progress(duplicates))
    # may_create is False with if_missing="skip", which never inserts a job.
    return job.may_create and not ever_started(duplicates)


def inserts_new_job(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether the new job is inserted. If not, the enqueue returns a duplicate, if any."""
    if reusable(duplicates):
        return False
    return supersedes_duplicates(job, duplicates)


def inserts_with_free_key(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether the new job is inserted, and its key is free in the unique index."""
    return not select_holders(duplicates) and inserts_new_job(job, duplicates)


def has_conflict(duplicates: Sequence[Duplicate]) -> bool:
    """Return whether any duplicate conflicts with the new job, so that inserting isn't enough."""
    return bool(select_holders(duplicates) or ever_started(duplicates) or reusable(duplicates))


def duplicates_to_change(job: NewJob, duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates whose rows this enqueue updates, with new arguments or as superseded.

    A running duplicate is never among them: it is marked as superseded only after the commit.
    """
    to_update = not_started(duplicates)
    if not supersedes_duplicates(job, duplicates):
        return to_update
    if inserts_new_job(job, duplicates):
        # A duplicate that will never run matters only here, where the new job may need its key.
        to_supersede = _in_states(duplicates, BETWEEN_ATTEMPTS, WILL_NOT_RUN)
    else:
        to_supersede = _in_states(duplicates, BETWEEN_ATTEMPTS)
    return to_update + to_supersede


def if_started_option(job: NewJob) -> str | None:
    """Return the new job's ``if_started`` option, or None if it has none."""
    return job.key_policy.if_started if job.key_policy else None


# Filters on a job's duplicates.


def select_holders(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicate that has the key in the unique index, if any.

    The index allows only one. The others, such as a job that was added while this one was running,
    store the key outside the index.
    """
    return [duplicate for duplicate in duplicates if duplicate.holds_key]


def not_started(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that have had no attempt, so that they can get the new arguments."""
    return _in_states(duplicates, NOT_STARTED, BEHIND_STARTED_DUPLICATE)


def reusable(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that, with the new arguments, make it needless to insert the job.

    That leaves out one that depends on a started duplicate, whose place it therefore can't take.
    """
    return _in_states(duplicates, NOT_STARTED)


def in_progress(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that have started and not finished."""
    return _in_states(duplicates, RUNNING, BETWEEN_ATTEMPTS)


def ever_started(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that have had an attempt, even if they finished during the enqueue."""
    return _in_states(duplicates, RUNNING, BETWEEN_ATTEMPTS, JUST_FINISHED)


def _in_states(duplicates: Sequence[Duplicate], *states: str) -> list[Duplicate]:
    return [duplicate for duplicate in duplicates if duplicate.state in states]
