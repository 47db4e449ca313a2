"""Debouncing: a job with older arguments must not run after one with newer arguments.

Several jobs with one debounce key can exist at once. When a worker claims one, it copies the
newest arguments to the *outdated* ones: those that are still waiting with older arguments.
Producers can't do that, because their role may not read arguments.
"""

from __future__ import annotations

from collections.abc import Sequence

from ...store.enqueue import KeyPolicy, NewJob
from ...store.execute import Executor, JobId, open_transaction
from ...store.gates.unblocking import record_changes
from ...store.keys.replacement import replace_jobs
from ...store.keys.unique_keys import OutdatedDebouncedJob, keep_debounced, lock_outdated
from .interface import PendingClaim


def update_arguments(claim: PendingClaim) -> None:
    """Pass on the arguments of the claimed debounced jobs, and record which of them start."""
    if not (debounced := claim.declared.debounced):
        return
    update_outdated(claim.connection, [job.id for job in claim.jobs if job.job_name in debounced])
    if starting := [job.id for job in claim.admitted if job.job_name in debounced]:
        keep_debounced(claim.connection, starting)


def update_outdated(connection: Executor, ids: Sequence[JobId]) -> None:
    """Copy the latest arguments to the jobs that still wait with these debounced jobs' keys."""
    # Outdated jobs are rare, so check once before paying for a transaction.
    if not ids or not lock_outdated(connection, ids):
        return
    with open_transaction(connection):
        changes = {job.id: _as_replacement(job) for job in lock_outdated(connection, ids)}
        changed = replace_jobs(connection, changes)
        record_changes(connection, {gate for job in changed for gate in job.gates})


def _as_replacement(job: OutdatedDebouncedJob) -> NewJob:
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
