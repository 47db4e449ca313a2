"""Record which job is the latest one with its unique key, after an enqueue with ``replace``.

The *record* of a key is a row in ``job_keys``. It names the job that has the newest arguments.
The other jobs with that key (``duplicates``) are then superseded, except those that hadn't
started: the enqueue gave them the new arguments too (``peer_ids``).

Every enqueue that supersedes a job writes the key's record, so concurrent ones wait for each other
there. See replacement.py.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.enqueue import NewJob, key_gate
from ...store.execute import JobId
from ...store.keys import Duplicate, keep_latest
from ..enqueue_requests import EnqueueRequest
from .duplicates import unstarted
from .former_names import copies_under_former_names
from .key_order import ContendedKeyError, giving_way


@dataclass(slots=True)
class LatestRecord:
    """The record of a key: its latest job, and the other jobs that got the same arguments."""

    job: NewJob
    id: JobId
    peer_ids: list[JobId]


def latest_record(request: EnqueueRequest, duplicates: Sequence[Duplicate]) -> LatestRecord:
    """Return the record that names the job that an enqueue has inserted or updated."""
    job_id = request.handle.id
    peer_ids = [other.id for other in unstarted(duplicates) if other.id != job_id]
    return LatestRecord(request.job, job_id, peer_ids)


def write_records(connection: BaseDatabaseWrapper, records: Sequence[LatestRecord]) -> None:
    """Write records, each under its job's current name and under all former names."""
    jobs = []
    ids = []
    for record in records:
        for job in (record.job, *copies_under_former_names(record.job)):
            jobs.append(job)
            ids.append(record.id)
    keep_latest(connection, jobs, ids, {record.id: record.peer_ids for record in records})


def record_new(
    connection: BaseDatabaseWrapper, records: Sequence[LatestRecord], contended: set[str]
) -> None:
    """Write the records of new jobs, whose unique keys no other job held.

    These writes don't follow the lock order (key_order.py), so waiting could deadlock. If another
    transaction has locked a record, raise ``ContendedKeyError`` instead, and add the keys to
    ``contended``. When the enqueue is tried again, it first waits for those keys.
    """
    if not records:
        return
    try:
        # giving_way() turns a wait for a lock into ContendedKeyError.
        with giving_way(connection):
            write_records(connection, records)
    except ContendedKeyError:
        contended.update(key_gate(record.job) for record in records)
        raise


def lock_keys(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> None:
    """Write these keys' records, so that other enqueues with replace wait for this transaction."""
    # Only the row lock matters, and the latest job isn't known yet, so 0 stands in for its id.
    write_records(connection, [LatestRecord(job, JobId(0), peer_ids=[]) for job in jobs])
