"""Decide what ``replace`` does about the duplicates of one key, without running queries.

``job`` is the new job that an enqueue asks for, also called the *request*. Its *duplicates* are
the existing jobs with the same unique key. Each is in one of these states:

- ``waiting``: it hasn't started, so it can take the new arguments and stand in for the new job.
- ``following``: it hasn't started either, but depends on a duplicate that has. It takes the new
  arguments, but can't stand in.
- ``running``: an attempt is in progress.
- ``started``: it has had an attempt, and waits for the next one.
- ``finished``: it has run, and finished during this enqueue.
- ``expired``: it will never start.

``if_started`` is the option that says what to do if a duplicate has started: enqueue another job,
skip the new one, or raise. ``may_create`` is False with ``if_missing="skip"``.
"""

from __future__ import annotations

from collections.abc import Sequence

from ...store.enqueue import NewJob
from ...store.keys import Duplicate
from ...store.restarts import Outgoing


def yields_to(job: NewJob, duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the started duplicates that keep a request from changing anything."""
    return [] if if_started(job) == "enqueue" or unstarted(duplicates) else started(duplicates)


def supersedes(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether a request makes the duplicates' arguments outdated.

    It doesn't if ``if_started`` protects a duplicate that has started.
    """
    if if_started(job) == "enqueue":
        return True
    if waiting(duplicates):
        return all(other.is_superseded for other in under_way(duplicates))
    return job.may_create and not started(duplicates)


def adds(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether the job is inserted in spite of its duplicates."""
    return not waiting(duplicates) and supersedes(job, duplicates)


def takes_free_key(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether a job is inserted with a key that no duplicate has in the unique index."""
    return not holders(duplicates) and adds(job, duplicates)


def are_relevant(duplicates: Sequence[Duplicate]) -> bool:
    """Return whether a job has to replace, supersede or yield to one of its duplicates."""
    return bool(holders(duplicates) or started(duplicates) or waiting(duplicates))


def to_change(job: NewJob, duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that get new arguments, and those that are superseded at once."""
    if not supersedes(job, duplicates):
        return unstarted(duplicates)
    outdated = {"started", "expired"} if adds(job, duplicates) else {"started"}
    return unstarted(duplicates) + [other for other in duplicates if other.state in outdated]


def state_of_successor(job: NewJob, outgoing: Outgoing | None) -> str:
    """Return the state in which a request sees the successor of a job that is being cancelled.

    A *successor* was enqueued during that cancellation, and runs only if the cancelled job, its
    *predecessor*, doesn't complete (restarts.py). ``UNNEEDED`` means that the predecessor has
    completed, and ``STANDBY`` that it is still running.
    """
    if outgoing is Outgoing.UNNEEDED:
        return "expired"
    # Treat it as started, so that it is superseded together with its predecessor, whose outcome
    # then no longer counts.
    if outgoing is Outgoing.STANDBY and if_started(job) == "enqueue":
        return "started"
    return "waiting"


def holders(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicate that has the key in the unique index, if any."""
    return [other for other in duplicates if other.holds_key]


def waiting(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that can stand in for a new job."""
    return [other for other in duplicates if other.state == "waiting"]


def unstarted(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates whose arguments can change."""
    return [other for other in duplicates if other.state in {"waiting", "following"}]


def under_way(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that have started and are unfinished."""
    return [other for other in duplicates if other.state in {"running", "started"}]


def started(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that have started, including those that have just finished."""
    return [other for other in duplicates if other.state in {"running", "started", "finished"}]


def if_started(job: NewJob) -> str | None:
    """Return what a request asks for if a duplicate has started."""
    return job.key_policy.if_started if job.key_policy else None
