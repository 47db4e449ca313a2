"""Throttle: one job in a period for each key, also when that job has finished."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from functools import partial
from typing import Final

from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.enqueue import NewJob
from ...store.execute import JobId
from ...store.keys import KeyHolder, find_successes, keep_keys, take_keys
from ..guards.skipped_runs import warn_if_run_skipped
from ..handles.enqueued import EnqueuedJob, handle_of
from ..inserting import insert_jobs
from .former_names import find_renamed
from .key_order import ContendedKeyError, in_key_order
from .succession import disown_cancelled

#: How far before an enqueue to search the history: a naive datetime may be an hour off.
_MARGIN: Final = timedelta(days=1)

#: The holder of a key that this transaction has taken for a job that it has yet to insert.
RESERVED: Final = JobId(0)


def enqueue_throttled(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]
) -> list[EnqueuedJob]:
    """Insert the jobs whose keys are free, and return the holders of the other keys.

    Needs an open transaction. The keys of ``jobs`` must be distinct.
    """
    holders = find_renamed(connection, dict(enumerate(jobs)))
    found = {index: handle_of(job_id, jobs[index], "found") for index, job_id in holders.items()}
    left = {index: job for index, job in enumerate(jobs) if index not in found}
    written = in_key_order(connection, list(left.values()), partial(_attempt, released=[RESERVED]))
    found.update(zip(left, written, strict=True))
    return [found[index] for index in range(len(jobs))]


def _attempt(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], released: list[JobId]
) -> list[EnqueuedJob]:
    holders = take_keys(connection, jobs, released=released)
    ids = [one.job_id for one in holders if one.job_id]
    if disowned := disown_cancelled(connection, ids, may_wait=len(jobs) == 1):
        if len(jobs) > 1:
            raise ContendedKeyError
        holders = take_keys(connection, jobs, released=released + disowned)
    # A dead or cancelled job must not keep a new one from trying.
    gone = _released(connection, holders)
    released += gone
    if gone or len(holders) < len(jobs):
        raise ContendedKeyError
    warn_if_run_skipped(jobs, holders)
    found = {
        one.position - 1: EnqueuedJob(one.job_id, jobs[one.position - 1].job_name, created=False)
        for one in holders
        if one.job_id is not None
    }
    for index, job in enumerate(jobs):
        if job.is_reservation:
            found.setdefault(index, EnqueuedJob(RESERVED, job.job_name, created=False))
    if free := {index: job for index, job in enumerate(jobs) if index not in found}:
        rows = list(free.values())
        written = insert_jobs(connection, rows)
        keep_keys(connection, rows, [one.id for one in written])
        found.update(zip(free, written, strict=True))
    return [found[index] for index in range(len(jobs))]


def _released(connection: BaseDatabaseWrapper, holders: Sequence[KeyHolder]) -> list[JobId]:
    """Return the finished jobs that did not succeed, or are no longer in the history."""
    finished = {one.job_id: one.taken_at for one in holders if one.job_id and one.taken_at}
    if not finished:
        return []
    succeeded = find_successes(connection, [*finished], since=min(finished.values()) - _MARGIN)
    return [job_id for job_id in finished if job_id not in succeeded]
