"""Record which job is the latest one with its unique key, after an enqueue with ``replace``.

The *record* of a key is a row in ``job_keys`` that names the job with the newest arguments. Any
other job with that key counts as superseded, and starts no further attempt. The exception is the
record's *peers*: jobs that hadn't started, and got the new arguments too.

The record also serves as a lock. Every enqueue that supersedes a job writes it, so concurrent ones
wait for each other there. replacement.py calls these functions.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.enqueue import NewJob, key_gate
from ...store.execute import JobId
from ...store.keys.unique_keys import Duplicate, keep_latest
from ..enqueue_requests import EnqueueRequest
from .duplicates import not_started
from .former_names import copies_under_former_names
from .key_order import ContendedKeyError, without_waiting


@dataclass(slots=True)
class LatestRecord:
    """The record of a key: its latest job, and the other jobs that got the same arguments."""

    job: NewJob
    id: JobId
    peer_ids: list[JobId]


def latest_record(request: EnqueueRequest, duplicates: Sequence[Duplicate]) -> LatestRecord:
    """Return the record that names the job that an enqueue has inserted or updated."""
    job_id = request.handle.id
    peer_ids = [duplicate.id for duplicate in not_started(duplicates) if duplicate.id != job_id]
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


def write_records_of_new_jobs(
    connection: BaseDatabaseWrapper, records: Sequence[LatestRecord], contended_keys: set[str]
) -> None:
    """Write the records of new jobs, whose unique keys no other job held.

    These writes don't follow the lock order (key_order.py), so waiting could deadlock. If another
    transaction has locked a record, raise ``ContendedKeyError`` instead, and add the keys' hashes
    to ``contended_keys``. When the enqueue is tried again, it first waits for those keys.
    """
    if not records:
        return
    try:
        with without_waiting(connection):
            write_records(connection, records)
    except ContendedKeyError:
        contended_keys.update(key_gate(record.job) for record in records)
        raise


def lock_records(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> None:
    """Write these keys' records, so that other enqueues with replace wait for this transaction."""
    # Only the row lock matters, and the latest job isn't known yet, so 0 stands in for its id.
    write_records(connection, [LatestRecord(job, JobId(0), peer_ids=[]) for job in jobs])
