"""Debounce: copy the latest job's arguments to earlier jobs with its key that still wait."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import psycopg

from ...store.enqueue import KeyPolicy, NewJob
from ...store.execute import JobId
from ...store.gates.changes import record_changes
from ...store.keys import Outdated, lock_outdated, replace_jobs


def update_outdated(connection: psycopg.Connection[Any], ids: Sequence[JobId]) -> None:
    """Ensure that a job with older arguments cannot be the last to run for these jobs' keys."""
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
