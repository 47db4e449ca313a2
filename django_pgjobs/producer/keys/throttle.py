"""Throttle (``unique_for``): one job in a period for each key, even if that job has finished.

The first enqueue *takes* the unique key for its period, with a row in ``job_keys``. That row names
the key's *holder*: the job that later enqueues get instead of a new one. A holder loses the key
early if it ends up dead or cancelled.

A *request* is one job of an enqueue, and is *resolved* once it has the job to return. A
*reservation* is a request that only takes its key. It stands for a new batch's callback, which is
inserted after the batch's members. To avoid deadlocks, it must take its key in order with theirs.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import timedelta
from functools import partial
from typing import Final

from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.enqueue import NewJob
from ...store.execute import JobId
from ...store.keys import KeyHolder, find_successes, keep_keys, take_keys
from ..enqueue_requests import EnqueueRequest, at_position, clear_results, job_rows, unresolved
from ..guards.skipped_runs import warn_if_run_skipped
from ..handles.enqueued import EnqueuedJob
from ..inserting import insert_or_find, insert_successor, protect_returned_jobs
from .former_names import find_holders_of_renamed
from .key_order import ContendedKeyError, in_key_order
from .restarts import free_unneeded_successor_key
from .succession import free_keys_of_cancelled_children

#: How far before an enqueue to search the history: a naive datetime may be an hour off.
_MARGIN: Final = timedelta(days=1)

#: The holder of a key that this transaction has taken for a job that it has yet to insert.
RESERVED: Final = JobId(0)


def enqueue_throttled(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Insert the jobs whose keys are free, and give the rest the holders of their keys.

    Needs an open transaction. The requests' keys must be distinct.
    """
    in_key_order(connection, requests, partial(_write, ignored_holder_ids=[RESERVED]))


def _write(
    connection: BaseDatabaseWrapper,
    requests: Sequence[EnqueueRequest],
    ignored_holder_ids: list[JobId],
) -> None:
    """Resolve the requests, or raise ContendedKeyError so that ``in_key_order`` tries again.

    The keys of ``ignored_holder_ids`` count as free. That list is kept between the tries.
    """
    may_wait = len(requests) == 1
    to_protect = _take_keys_or_find_holders(connection, requests, ignored_holder_ids)
    # A holder may have been enqueued to run in place of a job that was being cancelled
    # (restarts.py). If that job has completed after all, free the holder's key and look again.
    while free_unneeded_successor_key(connection, requests, may_wait=may_wait):
        to_protect = _take_keys_or_find_holders(connection, requests, ignored_holder_ids)
    # A reservation can't rely on a holder that may be about to be cancelled, so it forgets that
    # holder. The enqueue that inserts the callback later checks it again.
    uncertain = [request for request in requests if request.needs_cancellation_check]
    clear_results(_reservations(uncertain))
    # If the holder is being cancelled, insert the job, to run unless the holder completes after
    # all. For that reason, its period begins only when it starts.
    if insert_successor(connection, requests, may_wait=may_wait):
        return
    # This enqueue now depends on the holders, so they must not be cancelled with their workflows.
    protect_returned_jobs(connection, [request for request in to_protect if request.result])
    for request in _reservations(unresolved(requests)):
        request.result = EnqueuedJob(RESERVED, request.job.job_name, created=False)
    if free := unresolved(requests):
        insert_or_find(connection, free)
        # Write the new jobs' ids to the keys that were taken for them.
        keep_keys(connection, job_rows(free), [request.handle.id for request in free])


def _reservations(requests: Iterable[EnqueueRequest]) -> list[EnqueueRequest]:
    return [request for request in requests if request.job.is_reservation]


def _take_keys_or_find_holders(
    connection: BaseDatabaseWrapper,
    requests: Sequence[EnqueueRequest],
    ignored_holder_ids: list[JobId],
) -> list[EnqueueRequest]:
    """Resolve the duplicates, and take the other keys.

    Returns the requests whose holders may be children of a workflow. Those holders have to be
    protected from being cancelled with it.
    """
    find_holders_of_renamed(connection, requests)
    to_protect = [request for request in requests if request.result is not None]
    if not (remaining := unresolved(requests)):
        return to_protect
    jobs = job_rows(remaining)
    holders = _take_keys(connection, jobs, ignored_holder_ids)
    warn_if_run_skipped(jobs, holders)
    for holder in holders:
        request = at_position(remaining, holder.position)
        if holder.job_id is not None:
            request.resolve(
                holder.job_id, "found", needs_cancellation_check=holder.may_be_outgoing
            )
        if holder.is_child:
            to_protect.append(request)
    return to_protect


def _take_keys(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], ignored_holder_ids: list[JobId]
) -> Sequence[KeyHolder]:
    """Take the free keys, and return the holder of each key.

    Holders that no longer count are added to ``ignored_holder_ids``, for the next try.
    """
    holders = take_keys(connection, jobs, released=ignored_holder_ids)
    child_ids = [holder.job_id for holder in holders if holder.job_id and holder.is_child]
    # Free the keys of holders that are about to be cancelled with their workflows.
    if freed_ids := free_keys_of_cancelled_children(
        connection, child_ids, may_wait=len(jobs) == 1
    ):
        if len(jobs) > 1:
            raise ContendedKeyError
        holders = take_keys(connection, jobs, released=ignored_holder_ids + freed_ids)
    # A dead or cancelled job must not keep a new one from trying.
    unsuccessful = _unsuccessful_holders(connection, holders)
    ignored_holder_ids += unsuccessful
    # Try again if a holder no longer counts, or if a key's holder wasn't found.
    if unsuccessful or len(holders) < len(jobs):
        raise ContendedKeyError
    return holders


def _unsuccessful_holders(
    connection: BaseDatabaseWrapper, holders: Sequence[KeyHolder]
) -> list[JobId]:
    """Return the finished jobs that did not succeed, or are no longer in the history."""
    # Only a finished holder has taken_at, which is when it was enqueued.
    finished = {
        holder.job_id: holder.taken_at for holder in holders if holder.job_id and holder.taken_at
    }
    if not finished:
        return []
    succeeded = find_successes(connection, [*finished], since=min(finished.values()) - _MARGIN)
    return [job_id for job_id in finished if job_id not in succeeded]
