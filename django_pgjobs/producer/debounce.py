"""Debounce: a job that has not started gets the arguments and the time of the next one like it.

It never waits for another transaction. If the job is locked, a second one is written: that is one
run too many, and never one too few.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from ..store.enqueue import NewJob
from ..store.keys import key_gate, lock_debounced, share_keys
from .enqueued import EnqueuedJob, handle_of
from .inserting import insert_jobs
from .replacement import change_jobs


def enqueue_debounced(connection: Any, jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    """Change the jobs that wait, and write the others. The caller places all in their groups.

    Args:
        connection: to the tables, in a transaction.
        jobs: each with a key of its own.
    """
    if not jobs:
        return []
    ids = {position - 1: job_id for position, job_id in lock_debounced(connection, jobs).items()}
    if ids:
        change_jobs(connection, {job_id: jobs[index] for index, job_id in ids.items()})
        share_keys(connection, {job_id: key_gate(jobs[index]) for index, job_id in ids.items()})
    found = {index: handle_of(job_id, jobs[index], "replaced") for index, job_id in ids.items()}
    new = {
        index: replace(job, idempotency_key=None, key_gate=key_gate(job))
        for index, job in enumerate(jobs)
        if index not in ids
    }
    found.update(zip(new, insert_jobs(connection, list(new.values())), strict=True))
    return [found[index] for index in range(len(jobs))]
