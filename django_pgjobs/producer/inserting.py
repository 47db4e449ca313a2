"""Insert jobs with their links and keys: one or many with INSERT, very many with COPY.

Start reading at ``insert_or_find``. A *request* is one job of an enqueue, and to *resolve* it is
to set the job that the enqueue returns for it. That is the inserted job, unless an unfinished job
already has the same ``idempotency_key``. That existing job is the key's *holder*.

Most of this module is about the rare holder that can't simply be returned:

- It will never run, because it has expired or is about to be cancelled with the workflow that has
  enqueued it. Its key is freed, and the new job is inserted.
- It is running, but is being cancelled. The new job is inserted as its *successor*, which runs
  unless the holder completes after all (keys/restarts.py).
- It is itself a successor, and the job before it has completed. Its key is freed too.
- It is the job whose handler is enqueueing. The new job may be its *next run* (keys/next_runs.py).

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

from ..store.connections.failures import noting_failure
from ..store.enqueue import NewJob, copy_jobs, enqueue_job, enqueue_jobs, find_unfinished, key_gate
from ..store.keys.replacement import wait_for_duplicates
from ..store.keys.unique_keys import find_expired, find_sharers, release_keys, share_keys
from ..store.steps.children import record_needs
from .enqueue_requests import EnqueueRequest, at_position, clear_results, job_rows, unresolved
from .gates.links import link_jobs
from .handles.enqueued import EnqueuedJob
from .keys.doomed_holders import free_doomed_holder_key
from .keys.former_names import find_holders_of_renamed, former_key_hashes
from .keys.key_order import ContendedKeyError
from .keys.next_runs import is_key_held_by_running_job
from .keys.restarts import free_unneeded_successor_key, prepare_successor
from .keys.succession import free_keys_of_cancelled_children
from .waking import wake_workers_for

logger = logging.getLogger("django_pgjobs")

#: From this many jobs on, without keys, COPY is faster than an INSERT.
MIN_JOBS_FOR_COPY: Final = 100


def with_shared_key(job: NewJob) -> NewJob:
    """Return a copy of a job that can be inserted while another job has its key.

    The copy *shares* the key: it stores it outside the unique index, which allows only one job.
    """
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
    while remaining:
        keyed = [request for request in remaining if request.job.idempotency_key]
        keyed_without_policy = [request for request in keyed if not request.job.key_policy]

        # 1. Insert the jobs, or find their holders.
        with_shared_keys = _find_holders_outside_index(connection, keyed_without_policy)
        _insert_rows(connection, unresolved(remaining))
        _warn_if_both_may_run(keyed_without_policy, with_shared_keys)

        # 2. Free the keys of holders that will never run, and repeat those requests.
        is_one_left = len(remaining) == 1
        remaining = _retry_if_cancelled_with_workflow(connection, keyed, may_wait=is_one_left)
        if not remaining:
            remaining = free_unneeded_successor_key(connection, without_policy, may_wait=is_single)
        if not remaining:
            remaining = free_doomed_holder_key(connection, without_policy, may_wait=is_single)

    # 3. If the holder is being cancelled, insert the job as its successor. This succeeds only for
    # a single request, and includes step 5.
    if insert_successor(connection, without_policy, may_wait=is_single):
        return
    # 4. If the holder is the job that is enqueueing, insert its next run.
    written = _add_next_run(connection, requests)
    # 5. Link the new jobs, and wake workers.
    _finish_writes(connection, written)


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
    _finish_writes(connection, [successor])
    request.resolve(successor.handle.id, successor.handle.outcome)
    return True


def _finish_writes(connection: BaseDatabaseWrapper, written: Sequence[EnqueueRequest]) -> None:
    """Protect the holders that were found, link the inserted jobs, and wake workers."""
    protect_returned_jobs(
        connection, [request for request in written if request.job.idempotency_key]
    )
    _link_new_jobs(connection, written)
    wake_workers_for(
        connection, [request.job for request in written if not request.job.dependencies]
    )


def protect_returned_jobs(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> None:
    """Keep the existing jobs that an enqueue returns from being cancelled with a workflow.

    Cancelling a workflow can cancel the jobs that it has enqueued. This enqueue now relies on such
    a job too, so record that it must be spared.
    """
    existing_jobs = [
        (request.handle.id, request.job.meta)
        for request in requests
        # The id is 0 if there is no job, as with if_missing="skip".
        if not request.handle.created and request.handle.id
    ]
    if existing_jobs:
        record_needs(connection, existing_jobs)


def _find_holders_outside_index(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> set[EnqueueRequest]:
    """Resolve the requests with a duplicate that the unique index would miss.

    That duplicate has a former name of the job, or a *shared* key, which is stored outside the
    index so that several jobs can have it.

    Returns:
        The requests whose key another job shares. That includes those that stay unresolved, as
        when the other job waits for different jobs.
    """
    if not requests:
        return set()
    with_shared_keys = set()
    for position, job_id in find_sharers(connection, job_rows(requests)).items():
        request = at_position(requests, position)
        with_shared_keys.add(request)
        if job_id:
            request.resolve(job_id, "found", needs_cancellation_check=True)
    find_holders_of_renamed(connection, requests)
    return with_shared_keys


def _insert_rows(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Insert jobs with the cheapest statement, and find the holders of the keys that are taken."""
    if not requests:
        return
    jobs = job_rows(requests)
    # The jobs already have ids if key_order.py has split their call. Only the general statement,
    # enqueue_jobs(), accepts ids.
    has_ids = jobs[0].id is not None
    if not has_ids and should_use_copy(jobs):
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
    _find_holders_in_index(connection, requests)
    # A job is still unresolved if its key is taken, but no holder was found. That holder may have
    # expired, so free its key and insert again.
    if remaining := unresolved(requests):
        _free_expired_keys(connection, job_rows(remaining), may_wait=len(jobs) == 1)
        _insert_rows(connection, remaining)


def should_use_copy(jobs: Sequence[NewJob]) -> bool:
    """Return whether COPY is worth it, and possible: it has no ON CONFLICT for keys."""
    return len(jobs) >= MIN_JOBS_FOR_COPY and not any(job.idempotency_key for job in jobs)


def copy_rows(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    """Write jobs with COPY in the open transaction, and return their handles."""
    # Django only wraps the errors of a cursor's own methods, which doesn't include COPY.
    with noting_failure(connection), connection.wrap_database_errors:
        ids = copy_jobs(connection, jobs)
    # The last argument is ``created``.
    return list(map(EnqueuedJob, ids, [job.job_name for job in jobs], repeat(True)))


def _find_holders_in_index(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> None:
    """Resolve the requests that an INSERT has skipped with the holders of their keys."""
    skipped = unresolved(requests)
    if not skipped:
        return
    # One call may have several jobs with the same tenant, name and key (their identity). If it has
    # inserted one of them, return that one for the rest, even if it has expired already.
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
    # The other keys belong to jobs from earlier enqueues.
    if taken := unresolved(skipped):
        for holder in find_unfinished(connection, job_rows(taken)):
            request = at_position(taken, holder.position)
            request.resolve(holder.id, "found", needs_cancellation_check=holder.may_be_outgoing)


def _warn_if_both_may_run(
    requests: Sequence[EnqueueRequest], with_shared_keys: set[EnqueueRequest]
) -> None:
    """Warn about each new job that has the same key as another, but different parents."""
    created = [request for request in requests if request.handle.created]
    # key_gate() is a hash of the tenant, name and key.
    jobs_per_key = Counter(key_gate(job) for job in job_rows(created) if job.shared_key)
    for request in created:
        job = request.job
        is_repeated_in_call = job.shared_key and jobs_per_key[key_gate(job)] > 1
        if request in with_shared_keys or is_repeated_in_call:
            logger.warning(
                "Job %d (%s) has the same unique_by key as an unfinished job, but they wait for "
                "different jobs, so both may run.",
                request.handle.id,
                job.job_name,
            )


def _retry_if_cancelled_with_workflow(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], *, may_wait: bool
) -> list[EnqueueRequest]:
    """Free the keys of holders that are about to be cancelled. Return the requests to repeat."""
    handles = [request.handle for request in requests]
    holder_ids = {handle.id for handle in handles if not handle.created}
    # Leave out a holder that this call has inserted for another request with the same key.
    holder_ids -= {handle.id for handle in handles if handle.created}
    freed_ids = set(free_keys_of_cancelled_children(connection, holder_ids, may_wait=may_wait))
    clear_results(request for request in requests if request.handle.id in freed_ids)
    return unresolved(requests)


def _add_next_run(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> Sequence[EnqueueRequest]:
    """Insert the next run, if the running job has enqueued its own key in order to run again.

    So far, that request has been resolved with the running job, as the key's holder.

    Returns:
        The requests to link. They are ``requests``, but with the copy that was inserted in place
            of the next run's request.
    """
    for request in requests:
        if not request.job.may_be_next_run:
            continue
        if is_key_held_by_running_job(connection, request.job, request.handle.id):
            running_id = request.handle.id
            # A separate request, because a retry after a rollback needs the job with its key.
            next_run = EnqueueRequest(with_shared_key(request.job))
            _insert_rows(connection, [next_run])
            # Further requests with the same key are now duplicates of the new job.
            for other in requests:
                if other.handle.id == running_id:
                    other.resolve(next_run.handle.id, "found")
            request.result = next_run.handle
            return [next_run if other is request else other for other in requests]
    return requests


def _link_new_jobs(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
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
        share_keys(connection, shared, [former_key_hashes(job) for job in shared.values()])


def _free_expired_keys(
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
