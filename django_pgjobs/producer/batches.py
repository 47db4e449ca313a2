"""Write a new batch with its members and callbacks, for ``enqueue_batch``.

A *callback* is a job that waits for the batch: its ``on_success``, ``on_failure`` or ``always``.

Unique keys add two special cases. A member may be a duplicate of an existing job, an *outsider*,
which the batch then waits for instead. And a callback may be a duplicate, and not be inserted.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ..conf import get_settings
from ..store.enqueue import NewJob, find_unfinished
from ..store.execute import JobId
from ..store.gates.batches import insert_batch, keep_outsiders
from ..store.gates.dependencies import Dependency
from ..store.keys.restarts import read_outgoing
from ..store.steps.children import record_needs
from .enqueue_requests import EnqueueRequest
from .enqueueing import enqueue_one
from .gates.links import check_duplicates_are_members
from .guards.unapplied import warn_unapplied
from .handles.enqueued import Batch, EnqueuedJob
from .keys.throttle import RESERVED_ID
from .keys.unique import as_batch_callback, is_throttled
from .pipeline import run_pipeline


def write_batch(
    name: str, rows: Sequence[NewJob], callbacks: Sequence[tuple[NewJob, str]]
) -> Batch:
    """Insert all of a batch or nothing.

    Each callback comes with the outcome that it waits for: "success", "failure" or "end".
    """
    connection = connections[get_settings().database]
    for job_name in {row.job_name for row in rows if row.batch_id}:
        warn_unapplied(job_name, "batch", "enqueue_batch() puts its jobs in the new batch.")
    with transaction.atomic(using=connection.alias):
        batch = Batch(insert_batch(connection, name=name))
        requests = [
            EnqueueRequest(replace(row, batch_id=batch.id, new_batch_id=batch.id)) for row in rows
        ]
        callback_rows = {
            Dependency(batch.id, is_batch=True, wants=wants): row for row, wants in callbacks
        }

        # 1. Insert the members. To avoid deadlocks, all unique keys must be taken in one order. So
        # a callback with unique_for reserves its key now, although it is inserted last.
        reservations = {
            dependency: EnqueueRequest(replace(row, is_reservation=True))
            for dependency, row in callback_rows.items()
            if is_throttled(row, [*row.dependencies, dependency])
        }
        run_pipeline(requests, reservations=list(reservations.values()))
        handles = [request.handle for request in requests]
        members = [handle for handle in handles if handle.outcome != "missing"]
        reserved = {dependency: request.handle for dependency, request in reservations.items()}

        # 2. Make the batch wait for the outsiders too.
        inserted_ids = {member.id for member in members if member.created}
        outsider_ids = {member.id for member in members if not member.created} - inserted_ids
        if outsider_ids:
            keep_outsiders(connection, batch.id, outsider_ids)

        # 3. Insert the callbacks.
        for dependency, row in callback_rows.items():
            callback = as_batch_callback(row, dependency, (member.id for member in members))
            if members and not outsider_ids:
                # All members are new, so the batch can't finish before this transaction commits.
                # This spares the callback the check of whether it has finished already.
                callback.new_batch_id = batch.id
            _add_callback(connection, callback, reserved.get(dependency))
    return batch


def _add_callback(
    connection: BaseDatabaseWrapper, job: NewJob, reservation: EnqueuedJob | None
) -> None:
    """Insert a callback unless it is a duplicate.

    ``reservation`` is None unless the callback has tried to reserve its key. Its id is then
    ``RESERVED_ID`` if that worked, and otherwise that of the existing job with the key.
    """
    if reservation and reservation.id != RESERVED_ID:
        check_duplicates_are_members(connection, [(reservation.id, job)])
        return
    # A callback's unique key (shared_key) covers the batch's members, so it can't have a duplicate
    # if all of those are new (new_batch_id). Otherwise, look for one before trying to insert. The
    # insert would wait for any transaction that is replacing that duplicate. This call already
    # holds other keys, so that could deadlock.
    may_have_duplicate = job.shared_key and not job.new_batch_id
    duplicate_id = _find_duplicate_id(connection, job) if may_have_duplicate else None
    if duplicate_id:
        check_duplicates_are_members(connection, [(duplicate_id, job)])
        # Keep the duplicate from being cancelled with a workflow that has enqueued it.
        record_needs(connection, [(duplicate_id, job.meta)])
    else:
        enqueue_one(job)


def _find_duplicate_id(connection: BaseDatabaseWrapper, job: NewJob) -> JobId | None:
    """Return the id of a callback's duplicate, unless that may be about to be cancelled.

    In that case the callback may have to be inserted after all, to run in the duplicate's place.
    """
    holders = find_unfinished(connection, [job])
    uncertain_ids = [holder.id for holder in holders if holder.may_be_outgoing]
    return holders[0].id if holders and not read_outgoing(connection, uncertain_ids) else None
