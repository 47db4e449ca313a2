"""An enqueue takes the key of a job that will be cancelled because of its parents.

Say that a shipment with a key waits for a charge, and the customer cancels the charge and orders
again. The old shipment is *doomed*, but it is cancelled only when all its parents have finished.
If it were returned as the duplicate of the new shipment, the order would never ship.

A job is doomed if it needs the success of a job that has failed or is being cancelled, directly or
through other jobs and batches. A parent that the new job needs too doesn't count, because the new
job would be no better off.

A redrive or a replace of the parent can still save a doomed job. So it keeps its key until an
enqueue asks for it, and then it *forfeits* its run too. Otherwise both jobs could run.
"""

from __future__ import annotations

from collections.abc import Sequence

from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.keys.doomed_holders import find_doomed, mark_forfeited
from ...store.keys.unique_keys import give_up_keys
from ..enqueue_requests import EnqueueRequest, at_position, clear_results, job_rows
from .duplicate_search import DuplicatesByRequest
from .duplicates import reusable
from .key_order import ContendedKeyError
from .restarts import lock_holder


def free_doomed_holder_key(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], *, may_wait: bool
) -> list[EnqueueRequest]:
    """If a request's holder is doomed, free its key.

    Returns that request, which has to be written again, or an empty list.

    Raises:
        ContendedKeyError: the call has to be split, or the holder has changed meanwhile.
    """
    doomed = _with_doomed_holders(connection, requests)
    if not doomed:
        return []
    holder_id = doomed[0].handle.id
    # This raises unless there is only one request.
    lock_holder(connection, holder_id, may_wait=may_wait)
    # Until it was locked, its parent could be redriven and let it start.
    if not _with_doomed_holders(connection, doomed):
        raise ContendedKeyError
    give_up_keys(connection, [holder_id])
    mark_forfeited(connection, holder_id)
    clear_results(doomed)
    return doomed


def free_doomed_duplicates(
    connection: BaseDatabaseWrapper, found: DuplicatesByRequest, *, may_wait: bool
) -> bool:
    """Free the key of a replace whose arguments would only reach doomed jobs. Return whether.

    With ``if_missing="skip"`` no job may be written, so the doomed ones get the arguments, in case
    that a redrive saves them.

    Raises:
        ContendedKeyError: the call has to be split, or the duplicates have changed meanwhile.
    """
    for request, duplicates in found.items():
        waiting = reusable(duplicates)
        if not (request.job.may_create and all(job.awaits_parents for job in waiting)):
            continue
        ids = [job.id for job in waiting]
        jobs = [request.job] * len(ids)
        if not ids or len(find_doomed(connection, jobs, ids)) < len(ids):
            continue
        for job_id in ids:
            # This raises unless there is only one request.
            lock_holder(connection, job_id, may_wait=may_wait)
        if len(find_doomed(connection, jobs, ids)) < len(ids):
            raise ContendedKeyError
        give_up_keys(connection, ids)
        for job_id in ids:
            mark_forfeited(connection, job_id)
        return True
    return False


def find_repeats_of_doomed(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> list[EnqueueRequest]:
    """Return the requests that got a doomed job of their own call, and must be written again.

    Whether such a job is doomed is known only once the call has linked it to its parents.
    """
    dependents = {
        request.handle.id
        for request in requests
        if request.job.dependencies and request.handle.created and not request.job.shared_key
    }
    if not dependents:
        return []
    repeats = [
        request
        for request in requests
        if request.handle.id in dependents and request.handle.outcome == "found"
    ]
    for request in repeats:
        request.needs_cancellation_check = True
    doomed_ids = {request.handle.id for request in _with_doomed_holders(connection, repeats)}
    return [request for request in repeats if request.handle.id in doomed_ids]


def _with_doomed_holders(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> list[EnqueueRequest]:
    # A job with a shared key is a duplicate only of one that has the same parents.
    uncertain = [
        request
        for request in requests
        if request.needs_cancellation_check and not request.job.shared_key
    ]
    if not uncertain:
        return []
    holder_ids = [request.handle.id for request in uncertain]
    positions = find_doomed(connection, job_rows(uncertain), holder_ids)
    return [at_position(uncertain, position) for position in positions]
