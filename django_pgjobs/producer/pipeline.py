"""The stages of an enqueue on one shard. ``run_pipeline`` lists them in order.

enqueueing.py calls it for whatever doesn't fit the fast path, such as several jobs at once, a job
with dependencies, or a job whose unique key needs special handling.

Each job of the enqueue is a *request*, which a stage *resolves* with the new job or an existing
one. A *key* is a job's unique key, and its *holder* is the existing job that has it. A *key
policy* is ``unique_for`` (throttle), ``debounce`` or ``replace``.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ..conf import get_settings
from ..store.gates.admission import assign_positions
from ..store.gates.cancelled_batches import Member, find_cancelled_members
from .enqueue_requests import EnqueueRequest, clear_results, job_rows, unresolved
from .gates.late_members import cancel_added_members
from .gates.links import check_duplicates_are_members
from .guards.mistakes import hint_if_no_worker, warn_if_got_own_job
from .guards.quotas import check_quotas, may_have_quotas
from .guards.unapplied import warn_if_duplicate_ignored_options
from .inserting import insert_or_find
from .keys.doomed_holders import find_repeats_of_doomed
from .keys.key_order import in_key_order
from .keys.next_runs import resolve_own_keys
from .keys.unique import is_explicit_replace, write_by_policy
from .web_requests import note_enqueue


def run_pipeline(
    requests: Sequence[EnqueueRequest],
    *,
    reservations: Sequence[EnqueueRequest] = (),
    are_quotas_checked: bool = False,
) -> None:
    """Resolve every request on the current shard, or write no job after an error.

    Args:
        requests: the jobs, in the caller's order.
        reservations: a new batch's callbacks that have ``unique_for``. They only take their keys
            here, in order with the members' keys, and are inserted later.
        are_quotas_checked: the fast path has already counted the job against its quotas.
    """
    hint_if_no_worker()
    connection = connections[get_settings().database]
    with _checking_joined_batches(connection, requests):
        # 1. A handler that enqueues its own key gets either a next run or its own job back.
        resolve_own_keys(connection, requests)
        to_write = unresolved(requests)
        if not to_write:
            # No job is left to write, but the callbacks must still take their keys.
            write_by_policy(connection, reservations)
            return

        # 2. Check the quotas. A full queue must not reject a replace that adds no job, so a call
        #    with a replace is checked in stage 4.
        has_quotas = not are_quotas_checked and may_have_quotas()
        defers_quotas = has_quotas and any(
            is_explicit_replace(request.job) for request in to_write
        )
        if has_quotas and not defers_quotas:
            check_quotas(job_rows(to_write))

        # The jobs of a new batch are already in an atomic block, which any error rolls back.
        needs_savepoint = to_write[0].job.new_batch_id is None
        with _tracing(to_write), transaction.atomic(connection.alias, savepoint=needs_savepoint):
            # 3. Insert the jobs whose keys are free, link them and wake workers. A duplicate gets
            #    the key's holder. With debounce or replace, it updates the waiting job instead,
            #    and is inserted if none is waiting.
            if reservations or _has_key_policies(to_write):
                write_by_policy(connection, [*to_write, *reservations])
            else:
                in_key_order(connection, to_write, insert_or_find)
            # This transaction already holds these keys, so their order doesn't matter.
            for request in find_repeats_of_doomed(connection, [*to_write, *reservations]):
                clear_results([request])
                write_by_policy(connection, [request])

            # 4. Check the deferred quotas, now that it is known which jobs were added.
            if defers_quotas:
                check_quotas([request.job for request in to_write if _uses_quota(request)])

            # 5. Move new and debounced jobs to the end of their groups. This is a separate stage
            #    because jobs with keys aren't always inserted in the caller's order.
            _assign_group_positions(connection, to_write)

            # 6. Warn about options that duplicates have ignored, and note the jobs for the
            #    web request.
            report_results(connection, to_write)
            note_enqueue(
                (request.handle.id for request in reservations),
                (request.job.batch_id for request in to_write),
            )


def report_results(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Warn about results that the caller may not expect, and note them for the web request."""
    warn_if_got_own_job((request.job, request.handle.id) for request in requests)
    warn_if_duplicate_ignored_options(connection, requests)
    note_enqueue(request.handle.id for request in requests)


@contextmanager
def _checking_joined_batches(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> Iterator[None]:
    """Check the jobs that the block adds to existing batches.

    A job that joins a cancelled batch is cancelled. If a job is a duplicate of one outside its
    batch, the batch wouldn't wait for it, so this raises EnqueueError and undoes the block. A new
    batch waits for such outside jobs instead: see ``write_batch``.
    """
    joining = {
        request: request.job.batch_id
        for request in requests
        if request.job.batch_id is not None and request.job.batch_id != request.job.new_batch_id
    }
    if not joining:
        yield
        return
    with transaction.atomic(using=connection.alias):
        yield
        _check_joined(connection, joining)


def _check_joined(connection: BaseDatabaseWrapper, joining: Mapping[EnqueueRequest, int]) -> None:
    """Check the jobs that have joined batches. ``joining`` maps each request to its batch."""
    members = {
        request: Member(request.handle.id, batch_id, request.job.tenant_id)
        for request, batch_id in joining.items()
    }
    # This transaction has locked each batch that got a new member: see keep_batch_open.
    cancelled = set(find_cancelled_members(connection, list(members.values())))
    in_cancelled_batch = [request for request, member in members.items() if member in cancelled]
    # Allow a duplicate of an outside job if the batch is cancelled, since it needn't wait for that
    # job. But don't allow one that would change that job's arguments.
    exempt = {request for request in in_cancelled_batch if not _may_change_existing_job(request)}
    duplicates = [
        (request.handle.id, request.job)
        for request in joining
        if not request.handle.created and request not in exempt
    ]
    check_duplicates_are_members(connection, duplicates)
    added = [members[request] for request in in_cancelled_batch if request.handle.created]
    cancel_added_members(connection, added)


def _may_change_existing_job(request: EnqueueRequest) -> bool:
    return request.job.is_debounced or is_explicit_replace(request.job)


@contextmanager
def _tracing(requests: Sequence[EnqueueRequest]) -> Iterator[None]:
    """Run the block in a span, and add its trace context to the jobs."""
    if get_settings().tracing is None:
        yield
        return
    # OpenTelemetry is an optional dependency.
    from ..tracing import sending  # noqa: PLC0415

    with sending(job_rows(requests)) as (span, traced_jobs):
        for request, job in zip(requests, traced_jobs, strict=True):
            request.job = job
        yield
        if len(requests) == 1:
            span.set_attribute("messaging.message.id", str(requests[0].handle.id))


def _has_key_policies(requests: Sequence[EnqueueRequest]) -> bool:
    return any(request.job.key_policy or request.job.shared_key for request in requests)


def _uses_quota(request: EnqueueRequest) -> bool:
    """Return False for a replace that has added no job."""
    return request.handle.created or not is_explicit_replace(request.job)


def _may_have_group(request: EnqueueRequest) -> bool:
    # A waiting job that is debounced keeps its group, unless the request names another.
    is_update = request.job.is_debounced and not request.handle.created
    return is_update or bool(request.job.group_key)


def _assign_group_positions(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> None:
    if not any(_may_have_group(request) for request in requests):
        return
    moved = [request for request in requests if request.handle.created or request.job.is_debounced]
    # A job that was debounced several times gets the position of its last request.
    ids_backward = dict.fromkeys(request.handle.id for request in reversed(moved))
    assign_positions(connection, list(reversed(ids_backward)))
