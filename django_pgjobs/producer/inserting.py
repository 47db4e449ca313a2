"""Insert jobs with their links and keys: one or many with INSERT, very many with COPY.

Start reading at ``insert_or_find``. A *request* is one job of an enqueue, and to *resolve* it is
to set the job that the enqueue returns for it. That is the inserted job, unless an unfinished job
already has the same ``idempotency_key``. That existing job is the key's *holder*.

To avoid deadlocks, only a call with a single job may wait for a holder's lock (``may_wait``). A
larger one raises ``ContendedKeyError``, and keys/key_order.py splits it and tries again.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import repeat
from typing import Final

from django.db.backends.base.base import BaseDatabaseWrapper

from ..store.children import record_needs
from ..store.enqueue import NewJob, copy_jobs, enqueue_job, enqueue_jobs, find_unfinished, key_gate
from ..store.failures import noting_failure
from ..store.keys import find_expired, find_sharers, release_keys, share_keys
from ..store.replacement import wait_for_duplicates
from .enqueue_requests import EnqueueRequest, at_position, job_rows, reopen, unresolved
from .gates.links import link_jobs
from .handles.enqueued import EnqueuedJob
from .keys.former_names import former_gates, resolve_renamed
from .keys.key_order import ContendedKeyError
from .keys.next_runs import is_next_run
from .keys.restarts import prepare_successor, reopen_if_unneeded
from .keys.succession import release_cancelled_keys
from .waking import wake_for

logger = logging.getLogger("django_pgjobs")

#: From this many jobs on, without keys, COPY is faster than an INSERT.
COPY_FROM: Final = 100


def with_shared_key(job: NewJob) -> NewJob:
    """Return a job that can be inserted while another has its key in the unique index."""
    return replace(job, idempotency_key=None, shared_key=job.idempotency_key)


def insert_jobs(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> None:
    """Insert the package's own keyless jobs, without routing, quotas or the other stages."""
    insert_or_find(connection, [EnqueueRequest(job) for job in jobs])


def insert_or_find(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Insert the jobs whose keys are free, and resolve the rest with the keys' holders.

    It doesn't apply key policies, such as replace or debounce.

    Raises:
        ContendedKeyError: the holder of a key has finished meanwhile, or needs a call of its own.
    """
    if not requests:
        return
    is_single = len(requests) == 1
    # A job has a key policy if it uses unique_for, debounce or replace.
    without_policy = [request for request in requests if not request.job.key_policy]
    remaining = requests
    # Insert the jobs or find their holders. Repeat that for the requests whose holder turns out
    # never to run.
    while remaining:
        keyed = [request for request in remaining if request.job.idempotency_key]
        keyed_without_policy = [request for request in keyed if not request.job.key_policy]
        with_sharers = _find_outside_index(connection, keyed_without_policy)
        _insert_rows(connection, unresolved(remaining))
        _warn_if_both_may_run(keyed_without_policy, with_sharers)
        # It won't run if it is about to be cancelled with its workflow, or if it was to run in
        # place of a job that has completed after all.
        remaining = _reopen_if_cancelled(connection, keyed, may_wait=len(remaining) == 1)
        remaining = remaining or reopen_if_unneeded(connection, without_policy, may_wait=is_single)
    # If the holder is running but being cancelled, the new job is still inserted, as its
    # successor, which runs unless the holder completes (keys/restarts.py).
    if not insert_successor(connection, without_policy, may_wait=is_single):
        _follow_up(connection, _add_next_run(connection, requests))


def insert_successor(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], *, may_wait: bool
) -> bool:
    """Insert a job as the successor of its key's holder, if that is being cancelled.

    Returns whether it inserted the job.

    Raises:
        ContendedKeyError: the call has several jobs, or the holder has finished meanwhile.
    """
    if (job := prepare_successor(connection, requests, may_wait=may_wait)) is None:
        return False
    (request,) = requests
    # A separate request, because a retry after a rollback needs the job without its predecessor.
    successor = EnqueueRequest(job)
    _insert_rows(connection, [successor])
    _follow_up(connection, [successor])
    request.resolve(successor.handle.id, successor.handle.outcome)
    return True


def _follow_up(connection: BaseDatabaseWrapper, written: Sequence[EnqueueRequest]) -> None:
    """Protect the holders that were found, link the inserted jobs, and wake workers."""
    rely_on_existing(connection, [request for request in written if request.job.idempotency_key])
    _link(connection, written)
    wake_for(connection, [request.job for request in written if not request.job.dependencies])


def rely_on_existing(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Record that this enqueue needs the existing jobs that it returns.

    If a workflow has enqueued one of them, cancelling that workflow then spares it.
    """
    needs = [
        (request.handle.id, request.job.meta)
        for request in requests
        if not request.handle.created and request.handle.id
    ]
    if needs:
        record_needs(connection, needs)


def _find_outside_index(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> set[EnqueueRequest]:
    """Resolve the requests with a duplicate that the unique index would miss.

    That duplicate has a former name of the job, or a *shared* key, which is stored outside the
    index so that several jobs can have it. Returns the requests whose key any job shares, even a
    job that the enqueue can't return as its duplicate.
    """
    if not requests:
        return set()
    with_sharers = set()
    for position, job_id in find_sharers(connection, job_rows(requests)).items():
        request = at_position(requests, position)
        with_sharers.add(request)
        if job_id:
            # may_be_outgoing asks for a later check of whether that job is being cancelled.
            request.resolve(job_id, "found", may_be_outgoing=True)
    resolve_renamed(connection, requests)
    return with_sharers


def _insert_rows(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Insert jobs with the cheapest statement, and find the holders of the keys that are taken."""
    if not requests:
        return
    jobs = job_rows(requests)
    # The jobs already have ids if key_order.py has split their call.
    has_ids = jobs[0].id is not None
    if not has_ids and suits_copy(jobs):
        for request, handle in zip(requests, copy_rows(connection, jobs), strict=True):
            request.result = handle
        return
    # Try the statement for one job, which is cheaper to plan. It inserts nothing if the key is
    # taken or may be shared, and then the general statement below decides.
    if not has_ids and len(jobs) == 1:
        inserted = enqueue_job(connection, jobs[0])
        if inserted is not None:
            requests[0].result = EnqueuedJob(inserted.id, jobs[0].job_name, created=True)
            return
    ids = [job.id for job in jobs] if has_ids else None
    for row in enqueue_jobs(connection, jobs, ids):
        request = at_position(requests, row.position)
        request.result = EnqueuedJob(row.id, request.job.job_name, created=True)
    _find_in_index(connection, requests)
    # These jobs were neither inserted nor matched to a holder, so their holder may have expired.
    if remaining := unresolved(requests):
        _release_expired(connection, job_rows(remaining), may_wait=len(jobs) == 1)
        _insert_rows(connection, remaining)


def suits_copy(jobs: Sequence[NewJob]) -> bool:
    """Return whether COPY is worth it, and possible: it has no ON CONFLICT for keys."""
    return len(jobs) >= COPY_FROM and not any(job.idempotency_key for job in jobs)


def copy_rows(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    """Write jobs with COPY in the open transaction, and return their handles."""
    # Django only wraps the errors of a cursor's own methods, which doesn't include COPY.
    with noting_failure(connection), connection.wrap_database_errors:
        ids = copy_jobs(connection, jobs)
    return list(map(EnqueuedJob, ids, [job.job_name for job in jobs], repeat(True)))


def _find_in_index(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Resolve the requests that an INSERT has skipped with the holders of their keys."""
    skipped = unresolved(requests)
    if not skipped:
        return
    # If this call has inserted a job with the same tenant, name and key (its identity), return
    # that one, even if it has expired already.
    inserted_ids = {
        request.job.identity: request.result.id
        for request in requests
        if request.result is not None
    }
    for request in skipped:
        identity = request.job.identity
        if identity and identity in inserted_ids:
            request.result = EnqueuedJob(
                inserted_ids[identity], request.job.job_name, created=False
            )
    if taken := unresolved(skipped):
        for holder in find_unfinished(connection, job_rows(taken)):
            request = at_position(taken, holder.position)
            request.resolve(holder.id, "found", may_be_outgoing=holder.may_be_outgoing)


def _warn_if_both_may_run(
    requests: Sequence[EnqueueRequest], with_sharers: set[EnqueueRequest]
) -> None:
    """Warn about each new job that has the same key as another, but different parents."""
    created = [request for request in requests if request.handle.created]
    jobs_per_key = Counter(key_gate(job) for job in job_rows(created) if job.shared_key)
    for request in created:
        job = request.job
        if request in with_sharers or (job.shared_key and jobs_per_key[key_gate(job)] > 1):
            logger.warning(
                "Job %d (%s) has the same unique_by key as an unfinished job, but they wait for "
                "different jobs, so both may run.",
                request.handle.id,
                job.job_name,
            )


def _reopen_if_cancelled(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], *, may_wait: bool
) -> list[EnqueueRequest]:
    """Free the keys of holders that are about to be cancelled. Return the requests to repeat."""
    handles = [request.handle for request in requests]
    holder_ids = {handle.id for handle in handles if not handle.created}
    holder_ids -= {handle.id for handle in handles if handle.created}
    freed_ids = set(release_cancelled_keys(connection, holder_ids, may_wait=may_wait))
    reopen(request for request in requests if request.handle.id in freed_ids)
    return unresolved(requests)


def _add_next_run(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> Sequence[EnqueueRequest]:
    """If the running job has enqueued its own key to run again, insert that job after all.

    So far, that request has the running job as its holder (keys/next_runs.py). Returns
    ``requests``, with that one swapped for the request that was inserted.
    """
    for request in requests:
        if request.job.may_be_next_run and is_next_run(connection, request.job, request.handle.id):
            running_id = request.handle.id
            # A separate request, because a retry after a rollback needs the job with its key.
            next_run = EnqueueRequest(with_shared_key(request.job))
            _insert_rows(connection, [next_run])
            for other in requests:
                if other.handle.id == running_id:
                    other.resolve(next_run.handle.id, "found")
            request.result = next_run.handle
            return [next_run if other is request else other for other in requests]
    return requests


def _link(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Link the new jobs to their parents, their batches and the keys that they share."""
    linked = [
        (request.handle.id, request.job)
        for request in requests
        if (request.job.is_linked or request.job.shared_key) and request.handle.created
    ]
    if linked:
        link_jobs(connection, linked)
    shared = {job_id: job for job_id, job in linked if job.shared_key}
    if shared:
        share_keys(connection, shared, [former_gates(job) for job in shared.values()])


def _release_expired(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], *, may_wait: bool
) -> None:
    """Release the keys that expired jobs hold, so that the new jobs can take them.

    Other inserts of these keys then wait for this transaction, never the reverse.

    Raises:
        ContendedKeyError: the holder of a key has finished instead, or is locked.
    """
    expired = find_expired(connection, jobs)
    if len(expired) < len(jobs):
        raise ContendedKeyError
    if may_wait:
        wait_for_duplicates(connection, expired)
    if set(release_keys(connection, expired)) != set(expired):
        raise ContendedKeyError
