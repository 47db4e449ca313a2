"""Keep a job with older arguments from running after one with newer ones and the same key."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import psycopg

from ...gate_names import SUPERSEDED
from ...store.claim import ClaimedJob
from ...store.enqueue import KeyPolicy, NewJob
from ...store.execute import JobId
from ...store.gates.unblocking import record_changes
from ...store.keys import Outdated, lock_outdated
from ...store.replacement import find_superseded, replace_jobs


def refuse_superseded(connection: psycopg.Connection[Any], jobs: Sequence[ClaimedJob]) -> None:
    """Mark the jobs that are superseded. An ordinary job's first claim needs no query."""
    suspects = {
        job.id: job for job in jobs if job.claims > 1 or (job.meta and '"key_gate"' in job.meta)
    }
    for job_id in find_superseded(connection, suspects) if suspects else ():
        suspects[job_id].refused_by = SUPERSEDED


def update_outdated(connection: psycopg.Connection[Any], ids: Sequence[JobId]) -> None:
    """Copy the latest arguments to the jobs that still wait with these debounced jobs' keys."""
    # Outdated jobs are rare, so check once before paying for a transaction.
    if not ids or not lock_outdated(connection, ids):
        return
    with connection.transaction():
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
