"""Debounce: an enqueue updates the arguments and start time of a waiting job with the same key.

It never waits for another transaction. If the waiting job is locked, a second job is inserted, so
there may be an extra run but never a missed one. The statement ``replace_jobs`` computes the new
start time, in ``store/replacement.sql``.
"""

from __future__ import annotations

from collections.abc import Sequence

from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.enqueue import KeyPolicy, NewJob
from ...store.execute import Executor, JobId, open_transaction
from ...store.gates.unblocking import record_changes
from ...store.keys import Outdated, lock_debounced, lock_outdated, share_keys
from ...store.replacement import replace_jobs
from ..handles.enqueued import EnqueuedJob, handle_of
from ..inserting import insert_jobs, sharing
from .former_names import with_aliases
from .replacement import change_jobs


def enqueue_debounced(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]
) -> list[EnqueuedJob]:
    """Update the waiting jobs and insert the rest. The keys of ``jobs`` must be distinct.

    Needs an open transaction. The caller then assigns the jobs their positions in their groups.
    """
    if not jobs:
        return []
    named = with_aliases(enumerate(jobs))
    locked = lock_debounced(connection, [job for _, job in named])
    ids = {named[position - 1][0]: job_id for position, job_id in locked.items()}
    if changes := {job_id: named[position - 1][1] for position, job_id in locked.items()}:
        change_jobs(connection, changes)
        share_keys(connection, changes)
    found = {index: handle_of(job_id, jobs[index], "replaced") for index, job_id in ids.items()}
    new = {index: sharing(job) for index, job in enumerate(jobs) if index not in ids}
    found.update(zip(new, insert_jobs(connection, list(new.values())), strict=True))
    return [found[index] for index in range(len(jobs))]


def update_outdated(connection: Executor, ids: Sequence[JobId]) -> None:
    """Copy the latest arguments to the jobs that still wait with these debounced jobs' keys.

    A worker calls this as it claims them, so that older arguments never run after newer ones.
    """
    # Outdated jobs are rare, so check once before paying for a transaction.
    if not ids or not lock_outdated(connection, ids):
        return
    with open_transaction(connection):
        changes = {job.id: _as_replacement(job) for job in lock_outdated(connection, ids)}
        changed = replace_jobs(connection, changes)
        record_changes(connection, {gate for one in changed for gate in one.gates})


def _as_replacement(job: Outdated) -> NewJob:
    # These placeholders are ignored: a replaced job keeps its queue, priority and attempts.
    return NewJob(
        job_name=job.job_name,
        queue="",
        tenant_id=job.tenant_id,
        priority=0,
        payload=job.payload,
        payload_version=job.payload_version,
        max_attempts=1,
        group_key=job.group_key,
        meta=job.meta,
        key_policy=KeyPolicy(replaces=True),
    )
