"""Insert jobs with their links and keys: one or many with INSERT, very many with COPY."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import repeat
from typing import Final

from django.db.backends.base.base import BaseDatabaseWrapper

from ..store.enqueue import NewJob, copy_jobs, enqueue_job, enqueue_jobs, find_unfinished
from ..store.keys import share_keys
from .enqueued import EnqueuedJob
from .key_order import ContendedKeyError
from .links import link_jobs
from .waking import wake_for

#: From this many jobs on, without keys, COPY is faster than an INSERT.
COPY_FROM: Final = 100


def insert_jobs(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    """Insert the jobs whose keys are free and return the holders of the rest. Ignores policies.

    Raises:
        ContendedKeyError: the holder of a key has finished meanwhile.
    """
    if not jobs:
        return []
    enqueued = _insert(connection, jobs)
    pairs = zip(enqueued, jobs, strict=True)
    linked = [
        (one.id, job) for one, job in pairs if one.created and (job.is_linked or job.key_gate)
    ]
    if linked:
        link_jobs(connection, linked)
    if shared := {job_id: job.key_gate for job_id, job in linked if job.key_gate}:
        share_keys(connection, shared)
    wake_for(connection, [job for job in jobs if not job.dependencies])
    return enqueued


def _insert(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    has_ids = jobs[0].id is not None
    if not has_ids and len(jobs) >= COPY_FROM and not any(job.idempotency_key for job in jobs):
        # Django only wraps the errors of a cursor's own methods, which doesn't include COPY.
        with connection.wrap_database_errors:
            ids = copy_jobs(connection, jobs)
        return list(map(EnqueuedJob, ids, [job.job_name for job in jobs], repeat(True)))
    if not has_ids and len(jobs) == 1:
        # The statement for one job is cheaper to plan than the one for many.
        inserted = enqueue_job(connection, jobs[0])
        created = {0: inserted.id} if inserted else {}
    else:
        written = enqueue_jobs(connection, jobs, [job.id for job in jobs] if has_ids else None)
        created = {one.position - 1: one.id for one in written}
    taken = [index for index in range(len(jobs)) if index not in created]
    holders = find_unfinished(connection, [jobs[index] for index in taken]) if taken else []
    if len(holders) < len(taken):
        raise ContendedKeyError
    found = created | {taken[one.position - 1]: one.id for one in holders}
    return [
        EnqueuedJob(found[index], job.job_name, created=index in created)
        for index, job in enumerate(jobs)
    ]
