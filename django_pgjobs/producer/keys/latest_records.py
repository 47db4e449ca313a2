"""Record which job is the latest one with its unique key, after an enqueue with ``replace``.

The *record* of a key is a row in ``job_keys``. It names the job that has the newest arguments, and
so supersedes the key's other jobs, which are its *duplicates*. *Peers* are exempt: they are
duplicates that hadn't started, and got the same arguments.

Every replace that supersedes writes that row, so the row also serves as a lock on the key. See
replacement.py.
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
    """Return the record that makes a resolved request's job the latest one with its key."""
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
    """Record jobs that took free keys as the latest jobs of those keys.

    If a record is locked, add the keys to ``contended``, so that the next try waits for them.
    """
    if not records:
        return
    try:
        with giving_way(connection):
            write_records(connection, records)
    except ContendedKeyError:
        contended.update(key_gate(record.job) for record in records)
        raise


def lock_keys(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> None:
    """Keep other calls of replace out, by writing the record that each of them writes."""
    write_records(connection, [LatestRecord(job, JobId(0), peer_ids=[]) for job in jobs])
