"""Throttle (``unique_for``): one job in a period for each key, even if that job has finished.

The first enqueue *takes* the unique key for its period, with a row in ``job_keys``, and inserts
its job. That job is the key's *holder*, which later enqueues get instead of a new job. A holder
stops counting before the period is over in four cases:

- It has ended up dead or cancelled.
- It is a *child*, which is a job that a workflow has enqueued, and is about to be cancelled with
  that workflow.
- It is an *unneeded successor*: it was to run in place of a job that was being cancelled, but that
  job has completed after all (restarts.py).
- It is *doomed*: it will be cancelled because of its parents (doomed_holders.py).

unique.py calls ``enqueue_throttled`` with *requests*. Each is one job of an enqueue, and is
*resolved* once it has the job to return. A *reservation* is a request that takes its key but
inserts nothing. It stands for a new batch's callback, which is inserted after the batch's members,
but must take its key in order with theirs to avoid deadlocks.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import timedelta
from functools import partial
from typing import Final

from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.enqueue import NewJob
from ...store.execute import JobId
from ...store.keys.unique_keys import KeyHolder, find_successes, keep_keys, take_keys
from ..enqueue_requests import EnqueueRequest, at_position, clear_results, job_rows, unresolved
from ..handles.enqueued import EnqueuedJob
from ..inserting import insert_or_find, insert_successor, protect_returned_jobs
from .doomed_holders import free_doomed_holder_key
from .former_names import find_holders_of_renamed
from .key_order import ContendedKeyError, in_key_order
from .restarts import free_unneeded_successor_key
from .scheduled_periods import find_period_ends
from .succession import free_keys_of_cancelled_children

#: How far before an enqueue to search the history: a naive datetime may be an hour off.
_HISTORY_MARGIN: Final = timedelta(days=1)

#: Stands in for the id of the holder, if this transaction has taken a key for a job that it has
#: yet to insert.
RESERVED_ID: Final = JobId(0)


def enqueue_throttled(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Insert the jobs whose keys are free, and give the rest the holders of their keys.

    Needs an open transaction. Requests with equal keys are written one after another.
    """
    # A reserved key counts as free, so that the callback that has reserved it can take it.
    ignored_holder_ids = [RESERVED_ID]
    write = partial(_try_enqueue, ignored_holder_ids=ignored_holder_ids)
    in_key_order(connection, requests, write)


def _try_enqueue(
    connection: BaseDatabaseWrapper,
    requests: Sequence[EnqueueRequest],
    ignored_holder_ids: list[JobId],
) -> None:
    """Resolve the requests, or raise ContendedKeyError so that ``in_key_order`` tries again.

    The keys that the jobs in ``ignored_holder_ids`` hold count as free. Each try may add to that
    list, and the next try gets the same list.
    """
    if len({request.job.identity for request in requests}) < len(requests):
        raise ContendedKeyError
    may_wait = len(requests) == 1

    # 1. Take the free keys, and resolve the other requests with their holders. If a holder will
    # never run, free its key and look again.
    with_child_holders = _take_keys_or_find_holders(connection, requests, ignored_holder_ids)
    while _free_unused_key(connection, requests, may_wait=may_wait):
        with_child_holders = _take_keys_or_find_holders(connection, requests, ignored_holder_ids)

    # 2. Deal with the holders that may be about to be cancelled. A reservation forgets such a
    # holder, which is checked again when the callback is inserted.
    with_uncertain_holders = [request for request in requests if request.needs_cancellation_check]
    clear_results(_reservations(with_uncertain_holders))
    # Any other job is inserted as a successor, which runs unless the holder completes after all.
    # Because it may not run, its period begins only when it starts. This succeeds only for a
    # single request, so nothing is left to do.
    if insert_successor(connection, requests, may_wait=may_wait):
        return

    # 3. The caller now relies on the holders, so they must not be cancelled with their workflows.
    protect_returned_jobs(
        connection, [request for request in with_child_holders if request.result]
    )

    # 4. Insert the jobs whose keys were free, except for reservations.
    for request in _reservations(unresolved(requests)):
        request.result = EnqueuedJob(RESERVED_ID, request.job.job_name, created=False)
    if to_insert := unresolved(requests):
        insert_or_find(connection, to_insert)
        # The keys were taken before the jobs had ids, so write the ids now.
        jobs = job_rows(to_insert)
        ids = [request.handle.id for request in to_insert]
        keep_keys(connection, jobs, ids, ends_at=find_period_ends(jobs))


def _free_unused_key(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], *, may_wait: bool
) -> bool:
    """Free the key of a holder that will never run. Return whether there was one."""
    if free_unneeded_successor_key(connection, requests, may_wait=may_wait):
        return True
    return bool(free_doomed_holder_key(connection, requests, may_wait=may_wait))


def _reservations(requests: Iterable[EnqueueRequest]) -> list[EnqueueRequest]:
    return [request for request in requests if request.job.is_reservation]


def _take_keys_or_find_holders(
    connection: BaseDatabaseWrapper,
    requests: Sequence[EnqueueRequest],
    ignored_holder_ids: list[JobId],
) -> list[EnqueueRequest]:
    """Resolve the requests whose keys have holders, and take the other keys.

    Returns the requests whose holders may be children of a workflow.
    """
    find_holders_of_renamed(connection, requests)
    # The lookup for renamed jobs doesn't tell whether a holder is a child, so assume that it is.
    with_child_holders = [request for request in requests if request.result is not None]
    if not (remaining := unresolved(requests)):
        return with_child_holders
    for holder in _take_keys(connection, job_rows(remaining), ignored_holder_ids):
        request = at_position(remaining, holder.position)
        # job_id is None if the key was free, and this call has taken it.
        if holder.job_id is not None:
            request.resolve(
                holder.job_id, "found", needs_cancellation_check=holder.may_be_outgoing
            )
        if holder.is_child:
            with_child_holders.append(request)
    return with_child_holders


def _take_keys(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], ignored_holder_ids: list[JobId]
) -> Sequence[KeyHolder]:
    """Take the free keys, and return a ``KeyHolder`` for every key, even for those.

    Raises:
        ContendedKeyError: a holder no longer counts, or another session has taken a key meanwhile.
            Dead and cancelled holders are first added to ``ignored_holder_ids``, for the next try.
    """
    holders = take_keys(connection, jobs, released=ignored_holder_ids)
    child_ids = [holder.job_id for holder in holders if holder.job_id and holder.is_child]
    # Free the keys of holders that are about to be cancelled with their workflows.
    freed_ids = free_keys_of_cancelled_children(connection, child_ids, may_wait=len(jobs) == 1)
    if freed_ids:
        if len(jobs) > 1:
            # Going back to a key while holding later ones could deadlock.
            raise ContendedKeyError
        holders = take_keys(connection, jobs, released=ignored_holder_ids + freed_ids)
    # A dead or cancelled job must not keep a new one from trying.
    unsuccessful_ids = _unsuccessful_holders(connection, holders)
    ignored_holder_ids.extend(unsuccessful_ids)
    # The statement leaves out a key that another session has taken while it ran.
    is_key_missing = len(holders) < len(jobs)
    if unsuccessful_ids or is_key_missing:
        raise ContendedKeyError
    return holders


def _unsuccessful_holders(
    connection: BaseDatabaseWrapper, holders: Sequence[KeyHolder]
) -> list[JobId]:
    """Return the finished jobs that did not succeed, or are no longer in the history."""
    # Only a finished holder has taken_at, which is when it was enqueued.
    enqueue_times = {
        holder.job_id: holder.taken_at for holder in holders if holder.job_id and holder.taken_at
    }
    if not enqueue_times:
        return []
    finished_ids = list(enqueue_times)
    since = min(enqueue_times.values()) - _HISTORY_MARGIN
    succeeded_ids = find_successes(connection, finished_ids, since=since)
    return [job_id for job_id in finished_ids if job_id not in succeeded_ids]
