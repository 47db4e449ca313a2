"""Cancel and start again: an enqueue whose unique key belongs to a job that is being cancelled.

Say that a user cancels a running export, and at once asks for it again. The running job still has
the key, so it is the key's *holder*. Returning it as the duplicate would lose the new export. But
it may also complete despite the cancellation, and then a second job would repeat the work.

So the enqueue inserts a *successor*, which waits for the running job, its *predecessor*, to fail,
as with ``after_failed``. If the predecessor completes instead, the successor is *unneeded*, and is
completed with a copy of its result (producer/gates/dependents.py). The successor takes over the
key in the unique index. That makes it the only successor, and the job that later enqueues find.

The predecessor's row stays locked until the commit. Otherwise it could end while the successor is
invisible. Only an enqueue with one key may wait for that lock (``may_wait``), so a larger one
raises ``ContendedKeyError``, and key_order.py splits it.

These functions take the *requests* of an enqueue, one for each job, after the holders have been
found: ``request.handle`` is then the holder.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from django.db.backends.base.base import BaseDatabaseWrapper

from ...arguments.payloads import encode
from ...handler.context import running_job
from ...schema.job_meta import PREDECESSOR, parse_meta
from ...store.enqueue import NewJob
from ...store.execute import Executor, JobId
from ...store.gates.batches import read_outsiders
from ...store.gates.dependencies import Dependency
from ...store.keys.replacement import wait_for_duplicates
from ...store.keys.restarts import HolderState, read_outgoing, yield_key
from ...store.keys.unique_keys import give_up_keys
from ..enqueue_requests import EnqueueRequest, clear_results
from .key_order import ContendedKeyError
from .next_runs import jobs_in_handler_call


def free_unneeded_successor_key(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], *, may_wait: bool
) -> list[EnqueueRequest]:
    """If a request's holder is an unneeded successor, free its key, because it will never run.

    Returns that request, which has to be written again, or an empty list.

    Raises:
        ContendedKeyError: the call has to be split, or the successor has ended meanwhile.
    """
    for request, state in _read_holder_states(connection, requests).items():
        if state is HolderState.UNNEEDED:
            lock_holder(connection, request.handle.id, may_wait=may_wait)
            give_up_keys(connection, [request.handle.id])
            clear_results([request])
            # This is the only request, or lock_holder() would have raised.
            return [request]
    return []


def prepare_successor(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], *, may_wait: bool
) -> NewJob | None:
    """Free the key of a job that is being cancelled, and return the job to write after it.

    Raises:
        ContendedKeyError: the call has to be split, or the attempt has ended meanwhile.
    """
    for request, state in _read_holder_states(connection, requests).items():
        job = request.job
        holder_id = request.handle.id
        is_being_cancelled = state in {HolderState.BEING_CANCELLED, HolderState.SUPERSEDED}
        if is_being_cancelled and _may_become_successor(connection, job, holder_id):
            lock_holder(connection, holder_id, may_wait=may_wait)
            # From here on, this is the only request, or lock_holder() would have raised.
            # Take the key out of the unique index. Unlike after give_up_keys(), an enqueue can
            # still find the holder by it, in case the successor is cancelled first.
            yield_key(connection, job.tenant_id, job.job_name, job.idempotency_key)
            if state is HolderState.SUPERSEDED:
                # The holder's outcome doesn't count, so the new job needn't wait for it.
                return job
            return _as_successor(job, holder_id)
    return None


def failure_dependency(predecessor_id: JobId) -> Dependency:
    """Return what a successor waits for."""
    return Dependency(predecessor_id, is_batch=False, wants="failure")


def meta_with_predecessor(meta: str | None, predecessor_id: JobId) -> str:
    """Return the JSON meta of a successor."""
    return encode(parse_meta(meta) | {PREDECESSOR: str(predecessor_id)})


def _read_holder_states(
    connection: Executor, requests: Sequence[EnqueueRequest]
) -> dict[EnqueueRequest, HolderState]:
    """Map requests to their holders' states, if those are being cancelled or are successors."""
    holders = {
        request: request.handle.id for request in requests if request.needs_cancellation_check
    }
    # An "outgoing" holder is one of those two kinds. The statement leaves out all others.
    states = read_outgoing(connection, set(holders.values()))
    return {request: states[job_id] for request, job_id in holders.items() if job_id in states}


def _may_become_successor(connection: Executor, job: NewJob, holder_id: JobId) -> bool:
    """Return whether a job may be written as the successor of the one that has its key."""
    # A job must not enqueue its own successor, or it would outlive every cancellation.
    running = running_job()
    if running and any(context.id == holder_id for context in jobs_in_handler_call(running)):
        return False
    # A job runs if any one of the failures that it waits for occurs, so a job that already waits
    # for a failure can't also require the holder's.
    if any(dependency.wants == "failure" for dependency in job.dependencies):
        return False
    # A job can have only one condition on each parent, so the holder must not be a parent already,
    # either directly or by counting toward a parent batch.
    parent_ids = {dependency.parent_id for dependency in job.dependencies}
    # A batch's "outsiders" are existing jobs that it waits for in place of duplicate members.
    batches = read_outsiders(connection, parent_ids) if parent_ids else []
    counts_toward_parent_batch = any(holder_id in batch.job_ids for batch in batches)
    return holder_id not in parent_ids and not counts_toward_parent_batch


def lock_holder(connection: Executor, holder_id: JobId, *, may_wait: bool) -> None:
    """Lock a holder. Raise ContendedKeyError if this call may not wait, or the job has ended."""
    if not (may_wait and wait_for_duplicates(connection, [holder_id])):
        raise ContendedKeyError


def _as_successor(job: NewJob, predecessor_id: JobId) -> NewJob:
    # A job can wait only for a lower id. If its own was reserved earlier than that, it gets a new
    # one at the insert.
    has_usable_id = job.id and job.id > predecessor_id
    return replace(
        job,
        id=job.id if has_usable_id else None,
        dependencies=(*job.dependencies, failure_dependency(predecessor_id)),
        meta=meta_with_predecessor(job.meta, predecessor_id),
    )
