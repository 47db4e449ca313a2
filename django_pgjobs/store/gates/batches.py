"""Batches: their members, their progress, and the jobs outside that they wait for.

If a new member's unique key is held by an existing job, no job is added. The existing job counts
toward the batch instead, and is called an *outsider*.

A job can't join a batch that is ``unknown``, or has ``ended`` because all its members have
finished. Nor can it join if it depends on something that might itself depend on the batch, which
would be a ``circle``.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from ..connections.placeholders import bigints
from ..execute import (
    Executor,
    JobId,
    execute,
    fetch_row,
    fetch_rows,
    fetch_value,
    fetch_values,
    run,
)
from .dependencies import BatchProgress


@dataclass(frozen=True, slots=True)
class Membership:
    """A job added to a batch. ``problem`` is ``unknown``, ``ended``, ``circle`` or None."""

    id: JobId
    problem: str | None


@dataclass(frozen=True, slots=True)
class OutsideMembers:
    """Existing jobs that count toward a batch because they held the keys of its members."""

    batch_id: int
    job_ids: list[JobId]


def insert_batch(connection: Executor, *, name: str) -> int:
    """Create a batch; return its id."""
    return int(fetch_value(connection, "dependencies/insert_batch", {"name": name}))


def keep_batch_open(connection: Executor, batch_id: int) -> None:
    """Lock a batch, so that it can't finish before this transaction commits its new members."""
    execute(connection, "dependencies/keep_batch_open", {"batch_id": batch_id})


def join_batch(
    connection: Executor, batch_id: int, ids: Sequence[JobId], *, is_new: bool = False
) -> list[Membership]:
    """Add new jobs to a batch. ``is_new`` means that this transaction has created the batch."""
    params = {"batch_id": batch_id, "ids": bigints(ids)}
    rows = run(connection, "dependencies/join_batch", params)
    # ``was_idle`` means that the batch had no unfinished member. It has then ended, unless it had
    # no members at all, which takes a second query to tell.
    may_have_ended = any(was_idle and problem != "unknown" for _, problem, was_idle in rows)
    if may_have_ended and not is_new and has_batch_ended(connection, batch_id, joined=len(rows)):
        return [Membership(job_id, "ended") for job_id, _, _ in rows]
    return [Membership(job_id, problem) for job_id, problem, _ in rows]


def read_members_since(connection: Executor, batch_id: int) -> datetime | None:
    """Return the time before which no member of a batch has finished, if that is known."""
    params = {"batch_id": batch_id}
    since: datetime | None = fetch_value(connection, "dependencies/read_members_since", params)
    return since


def has_batch_ended(connection: Executor, batch_id: int, *, joined: int) -> bool:
    """Return whether a batch has members besides the ``joined`` new ones, and all are finished."""
    since = read_members_since(connection, batch_id)
    params = {"batch_id": batch_id, "count": joined, "since": since}
    return bool(fetch_value(connection, "dependencies/has_batch_ended", params))


def find_outsiders(connection: Executor, batch_id: int, ids: Sequence[JobId]) -> list[JobId]:
    """Return those of ``ids`` that are unfinished jobs and not members of the batch."""
    params = {"batch_id": batch_id, "ids": bigints(ids)}
    return fetch_values(connection, "dependencies/find_outsiders", params)


def keep_outsiders(connection: Executor, batch_id: int, ids: Iterable[JobId]) -> None:
    """Make existing jobs count toward a new batch."""
    execute(connection, "dependencies/keep_outsiders", {"batch_id": batch_id, "ids": bigints(ids)})


def read_outsiders(connection: Executor, ids: Iterable[int]) -> list[OutsideMembers]:
    """Return the existing jobs that count toward these batches; see ``keep_outsiders``."""
    return fetch_rows(
        connection, "dependencies/read_outsiders", {"ids": bigints(ids)}, OutsideMembers
    )


def count_batch(connection: Executor, batch_id: int) -> BatchProgress:
    """Return the progress of a batch."""
    params = {"batch_id": batch_id, "since": read_members_since(connection, batch_id)}
    if counts := fetch_rows(connection, "dependencies/count_batch", params, BatchProgress):
        return counts[0]
    # No row means that a member has finished between the two statements, under a clock that was
    # set back. Count again without the time bound.
    params["since"] = None
    return fetch_row(connection, "dependencies/count_batch", params, BatchProgress)


def keep_members(
    connection: Executor, *, starts_at: datetime | None, ends_at: datetime | None
) -> None:
    """Save the outcomes of batch members whose history partition is about to be dropped."""
    execute(connection, "dependencies/keep_members", {"starts_at": starts_at, "ends_at": ends_at})


def prune_batches(connection: Executor, *, retention: timedelta, limit: int) -> int:
    """Delete old batches that have finished."""
    params = {"retention": retention, "limit": limit}
    return len(fetch_values(connection, "dependencies/prune_batches", params))
