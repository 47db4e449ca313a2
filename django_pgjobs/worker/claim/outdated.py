"""Debounce: give the arguments of a claimed job to earlier ones with its key that still wait."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import psycopg

from ...store.claim import ClaimedJob
from ...store.enqueue import KeyPolicy, NewJob
from ...store.gate_changes import note_changes
from ...store.keys import lock_outdated, replace_jobs


def update_outdated(connection: psycopg.Connection[Any], debounced: Sequence[ClaimedJob]) -> None:
    """Make sure that no job with older arguments runs after one of these."""
    jobs = {job.id: job for job in debounced}
    # There are hardly ever any, so the first look saves the transaction.
    if not jobs or not lock_outdated(connection, jobs):
        return
    with connection.transaction():
        outdated = lock_outdated(connection, jobs)
        changes = {old: _as_replacement(jobs[new]) for old, new in outdated.items()}
        changed = replace_jobs(connection, changes)
        note_changes(connection, {gate for one in changed for gate in one.gates})


def _as_replacement(job: ClaimedJob) -> NewJob:
    return NewJob(
        job_name=job.job_name,
        queue=job.queue_name,
        tenant_id=job.tenant_id,
        priority=job.priority,
        payload=job.payload,
        payload_version=job.payload_version,
        max_attempts=job.max_attempts,
        group_key=job.group_key,
        key_policy=KeyPolicy(replaces=True),
    )
