"""What ``replace`` does about the duplicates of one key. These functions run no queries."""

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
    """Return the state in which a request sees the successor of a job that is being cancelled."""
    if outgoing is Outgoing.UNNEEDED:
        return "expired"
    # It is superseded together with its predecessor, whose outcome then no longer counts.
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
