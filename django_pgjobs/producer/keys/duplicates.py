"""Decide what ``replace`` does about the duplicates of one key, without running queries.

``job`` is always the new job, and its *duplicates* are the existing jobs with the same unique key.
A duplicate that has had no attempt gets the new job's arguments. One that has started can't, so
the option ``if_started`` chooses: "enqueue" inserts the new job too and supersedes the duplicate,
"skip" drops the new job, and "raise" raises an error.

The filters at the end of the file say what each value of ``Duplicate.state`` means.
"""

from __future__ import annotations

from collections.abc import Sequence

from ...store.enqueue import NewJob
from ...store.keys import Duplicate
from ...store.restarts import Outgoing


def yields_to(job: NewJob, duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the started duplicates because of which the enqueue is skipped or raises."""
    can_proceed = if_started(job) == "enqueue" or unstarted(duplicates)
    return [] if can_proceed else started(duplicates)


def supersedes(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether this enqueue supersedes the duplicates that don't get its arguments."""
    if if_started(job) == "enqueue":
        return True
    # With "skip" or "raise", a duplicate that has started must be allowed to finish its retries.
    if waiting(duplicates):
        # One that an earlier replace has superseded has no retries left to protect.
        return all(other.is_superseded for other in under_way(duplicates))
    # may_create is False with if_missing="skip", which never inserts a job.
    return job.may_create and not started(duplicates)


def adds(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether the new job is inserted, instead of a duplicate being returned for it."""
    return not waiting(duplicates) and supersedes(job, duplicates)


def takes_free_key(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether the new job is inserted, and its key is free in the unique index."""
    return not holders(duplicates) and adds(job, duplicates)


def are_relevant(duplicates: Sequence[Duplicate]) -> bool:
    """Return whether any duplicate conflicts with the new job, so that inserting isn't enough."""
    return bool(holders(duplicates) or started(duplicates) or waiting(duplicates))


def to_change(job: NewJob, duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates whose rows this enqueue updates, with new arguments or as superseded.

    A running duplicate is never among them: it is marked as superseded only after the commit.
    """
    if not supersedes(job, duplicates):
        return unstarted(duplicates)
    between_attempts = "started"
    # An expired duplicate will never run, so it matters only if the new job is inserted.
    outdated = {between_attempts, "expired"} if adds(job, duplicates) else {between_attempts}
    return unstarted(duplicates) + [other for other in duplicates if other.state in outdated]


def state_of_successor(job: NewJob, outgoing: Outgoing | None) -> str:
    """Return the state to assume for a duplicate that was enqueued during a cancellation.

    Such a duplicate, a *successor*, runs only if the job that was being cancelled doesn't complete
    after all (restarts.py). ``outgoing`` says what has become of that job.
    """
    # That job has completed, so the successor will never run.
    if outgoing is Outgoing.UNNEEDED:
        return "expired"
    # That job is still running. Choose a state in which the successor is superseded together with
    # that job, whose outcome then no longer counts.
    if outgoing is Outgoing.STANDBY and if_started(job) == "enqueue":
        between_attempts = "started"
        return between_attempts
    return "waiting"


def holders(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicate that has the key in the unique index, if any.

    The index allows only one. The others, such as a job that was added while this one was running,
    store the key outside the index.
    """
    return [other for other in duplicates if other.holds_key]


def waiting(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that can get the new arguments and be returned as the new job."""
    return [other for other in duplicates if other.state == "waiting"]


def unstarted(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that have had no attempt, so that they can get the new arguments."""
    # A "following" duplicate depends on one that has started, so it can't be returned as the new
    # job.
    return [other for other in duplicates if other.state in {"waiting", "following"}]


def under_way(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that are running, or are between two attempts."""
    between_attempts = "started"
    return [other for other in duplicates if other.state in {"running", between_attempts}]


def started(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that have had an attempt, even if they finished during the enqueue."""
    between_attempts = "started"
    states = {"running", between_attempts, "finished"}
    return [other for other in duplicates if other.state in states]


def if_started(job: NewJob) -> str | None:
    """Return the new job's ``if_started`` option, or None if it has none."""
    return job.key_policy.if_started if job.key_policy else None
