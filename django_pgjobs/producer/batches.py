"""Write a new batch with its members and callbacks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ..conf import get_settings
from ..store.children import record_needs
from ..store.enqueue import NewJob, find_unfinished
from ..store.gates.batches import insert_batch, keep_outsiders
from ..store.gates.dependencies import Dependency
from .enqueued import Batch, EnqueuedJob
from .enqueueing import enqueue_one, enqueue_or_find
from .links import check_members
from .throttle import RESERVED
from .unapplied import warn_unapplied
from .unique import as_callback, is_throttled


def write_batch(
    name: str, rows: Sequence[NewJob], callbacks: Sequence[tuple[NewJob, str]]
) -> Batch:
    """Insert all of a batch or nothing. Each callback comes with the outcome that it wants."""
    connection = connections[get_settings().database]
    for job_name in {row.job_name for row in rows if row.batch_id}:
        warn_unapplied(job_name, "batch", "enqueue_batch() puts its jobs in the new batch.")
    with transaction.atomic(using=connection.alias):
        batch = Batch(insert_batch(connection, name=name))
        rows = [replace(row, batch_id=batch.id, new_batch_id=batch.id) for row in rows]
        waiting = {Dependency(batch.id, True, wants): row for row, wants in callbacks}
        # A callback is inserted last, but its key has to be taken in order with the members'.
        reservations = {
            parent: replace(row, is_reservation=True)
            for parent, row in waiting.items()
            if is_throttled(row, [*row.dependencies, parent])
        }
        enqueued = enqueue_or_find(rows, list(reservations.values()))
        members = [one for one in enqueued[: len(rows)] if one.outcome != "missing"]
        holders = dict(zip(reservations, enqueued[len(rows) :], strict=True))
        # An existing job that holds a member's key is in another batch or in none.
        others = {member.id for member in members if not member.created}
        if outsiders := others - {member.id for member in members if member.created}:
            keep_outsiders(connection, batch.id, outsiders)
        for parent, row in waiting.items():
            callback = as_callback(row, parent, (member.id for member in members))
            if members and not outsiders:
                callback.new_batch_id = batch.id
            _add_callback(connection, callback, holders.get(parent))
    return batch


def _add_callback(
    connection: BaseDatabaseWrapper, job: NewJob, holder: EnqueuedJob | None
) -> None:
    """Insert a callback unless it is a duplicate. ``holder`` is the result of its reservation."""
    if holder and holder.id != RESERVED:
        check_members(connection, [(holder.id, job)])
    # An insert would wait, out of key order, for a transaction that is replacing the duplicate.
    elif job.shared_key and not job.new_batch_id and (found := find_unfinished(connection, [job])):
        check_members(connection, [(found[0].id, job)])
        record_needs(connection, [(found[0].id, job.meta)])
    else:
        enqueue_one(job)
