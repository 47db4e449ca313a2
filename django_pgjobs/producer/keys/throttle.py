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
from ..enqueue_requests import EnqueueRequest, at_position, jobs_of, unresolved
from ..guards.skipped_runs import warn_if_run_skipped
from ..handles.enqueued import EnqueuedJob
from ..inserting import insert_or_find, rely_on_existing
from .former_names import resolve_renamed
from .key_order import ContendedKeyError, in_key_order
from .succession import disown_cancelled

#: How far before an enqueue to search the history: a naive datetime may be an hour off.
_MARGIN: Final = timedelta(days=1)

#: The holder of a key that this transaction has taken for a job that it has yet to insert.
RESERVED: Final = JobId(0)


def enqueue_throttled(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Insert the jobs whose keys are free, and give the rest the holders of their keys.

    Needs an open transaction. The requests' keys must be distinct.
    """
    resolve_renamed(connection, requests)
    renamed = [request for request in requests if request.result is not None]
    in_key_order(connection, unresolved(requests), partial(_write, released=[RESERVED]))
    rely_on_existing(connection, renamed)


def _write(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], released: list[JobId]
) -> None:
    jobs = jobs_of(requests)
    holders = _take_keys(connection, jobs, released)
    warn_if_run_skipped(jobs, holders)
    for holder in holders:
        if holder.job_id is not None:
            request = at_position(requests, holder.position)
            request.result = EnqueuedJob(holder.job_id, request.job.job_name, created=False)
    held_by_children = [
        at_position(requests, holder.position) for holder in holders if holder.is_child
    ]
    rely_on_existing(connection, held_by_children)
    for request in unresolved(requests):
        if request.job.is_reservation:
            request.result = EnqueuedJob(RESERVED, request.job.job_name, created=False)
    if free := unresolved(requests):
        insert_or_find(connection, free)
        keep_keys(connection, jobs_of(free), [request.handle.id for request in free])


def _take_keys(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], released: list[JobId]
) -> Sequence[KeyHolder]:
    """Take the free keys. Add the holders that no longer count to ``released``, for a retry."""
    holders = take_keys(connection, jobs, released=released)
    child_ids = [holder.job_id for holder in holders if holder.job_id and holder.is_child]
    if disowned := disown_cancelled(connection, child_ids, may_wait=len(jobs) == 1):
        if len(jobs) > 1:
            raise ContendedKeyError
        holders = take_keys(connection, jobs, released=released + disowned)
    # A dead or cancelled job must not keep a new one from trying.
    gone = _released(connection, holders)
    released += gone
    if gone or len(holders) < len(jobs):
        raise ContendedKeyError
    return holders


def _released(connection: BaseDatabaseWrapper, holders: Sequence[KeyHolder]) -> list[JobId]:
    """Return the finished jobs that did not succeed, or are no longer in the history."""
    finished = {
        holder.job_id: holder.taken_at for holder in holders if holder.job_id and holder.taken_at
    }
    if not finished:
        return []
    succeeded = find_successes(connection, [*finished], since=min(finished.values()) - _MARGIN)
    return [job_id for job_id in finished if job_id not in succeeded]
