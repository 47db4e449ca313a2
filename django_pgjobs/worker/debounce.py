"""Keep a debounced job with older arguments from running after one with newer arguments.

Workers do this as they claim. Producers can't, because their role may not read arguments.
"""

from __future__ import annotations

from collections.abc import Sequence

from ..store.enqueue import KeyPolicy, NewJob
from ..store.execute import Executor, JobId, open_transaction
from ..store.gates.unblocking import record_changes
from ..store.keys import Outdated, lock_outdated
from ..store.replacement import replace_jobs


def update_outdated(connection: Executor, ids: Sequence[JobId]) -> None:
    """Copy the latest arguments to the jobs that still wait with these debounced jobs' keys."""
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
