"""Insert jobs with their links and keys: one or many with INSERT, very many with COPY."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import repeat
from typing import Final

from django.db.backends.base.base import BaseDatabaseWrapper

from ..store.children import record_needs
from ..store.enqueue import NewJob, copy_jobs, enqueue_job, enqueue_jobs, find_unfinished, key_gate
from ..store.failures import noting_failure
from ..store.keys import find_expired, find_sharers, release_keys, share_keys
from ..store.replacement import wait_for_duplicates
from .gates.links import link_jobs
from .handles.enqueued import EnqueuedJob, handle_of
from .keys.former_names import find_renamed, former_gates
from .keys.key_order import ContendedKeyError
from .keys.next_runs import is_next_run
from .keys.succession import disown_cancelled
from .waking import wake_for

logger = logging.getLogger("django_pgjobs")

#: From this many jobs on, without keys, COPY is faster than an INSERT.
COPY_FROM: Final = 100


def sharing(job: NewJob) -> NewJob:
    """Return a job that can be inserted while another has its key in the unique index."""
    return replace(job, idempotency_key=None, shared_key=job.idempotency_key)


def insert_jobs(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    """Insert the jobs whose keys are free and return the holders of the rest. Ignores policies.

    Raises:
        ContendedKeyError: the holder of a key has finished meanwhile.
    """
    if not jobs:
        return []
    jobs, enqueued = _add_next_run(connection, jobs, _find_live_or_insert(connection, jobs))
    rely_on_existing(connection, enqueued, jobs)
    pairs = zip(enqueued, jobs, strict=True)
    linked = [
        (one.id, job) for one, job in pairs if one.created and (job.is_linked or job.shared_key)
    ]
    if linked:
        link_jobs(connection, linked)
    if shared := {job_id: job for job_id, job in linked if job.shared_key}:
        share_keys(connection, shared, list(map(former_gates, shared.values())))
    wake_for(connection, [job for job in jobs if not job.dependencies])
    return enqueued


def rely_on_existing(
    connection: BaseDatabaseWrapper, enqueued: Sequence[EnqueuedJob], jobs: Sequence[NewJob]
) -> None:
    """Keep the jobs that stand in for new ones from being cancelled with their workflows."""
    pairs = zip(enqueued, jobs, strict=True)
    if found := [(one.id, job.meta) for one, job in pairs if not one.created and one.id]:
        record_needs(connection, found)


def _add_next_run(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], enqueued: list[EnqueuedJob]
) -> tuple[Sequence[NewJob], list[EnqueuedJob]]:
    """Insert the caller's next run, if there is one. Return the jobs as written, and handles."""
    for index, job in enumerate(jobs):
        if job.may_be_next_run and is_next_run(connection, job, own_id := enqueued[index].id):
            (new,) = _insert(connection, [sharing(job)])
            found = handle_of(new.id, job, "found")
            enqueued = [found if one.id == own_id else one for one in enqueued]
            enqueued[index] = new
            return [*jobs[:index], sharing(job), *jobs[index + 1 :]], enqueued
    return jobs, enqueued


def _find_live_or_insert(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]
) -> list[EnqueuedJob]:
    """Like ``_find_or_insert``, but pass over the holders that are about to be cancelled."""
    enqueued = _find_or_insert(connection, jobs)
    if holders := {one.id for one in enqueued if not one.created}:
        holders -= {one.id for one in enqueued if one.created}
    if gone := set(disown_cancelled(connection, holders, may_wait=len(jobs) == 1)):
        left = [job for job, one in zip(jobs, enqueued, strict=True) if one.id in gone]
        again = iter(_find_live_or_insert(connection, left))
        return [next(again) if one.id in gone else one for one in enqueued]
    return enqueued


def _find_or_insert(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    """Check the keys that jobs share, and leave the others to the unique index."""
    keyed = [index for index, job in enumerate(jobs) if job.idempotency_key and not job.key_policy]
    if not keyed:
        return _insert(connection, jobs)
    sharers = find_sharers(connection, [jobs[index] for index in keyed])
    holders = {keyed[position - 1]: job_id for position, job_id in sharers.items()}
    holders.update(find_renamed(connection, {index: jobs[index] for index in keyed}))
    found = {index: handle_of(one, jobs[index], "found") for index, one in holders.items() if one}
    if new := {index: job for index, job in enumerate(jobs) if index not in found}:
        found.update(zip(new, _insert(connection, list(new.values())), strict=True))
    written = {index: jobs[index] for index in keyed if found[index].created}
    shared = Counter(key_gate(job) for job in written.values() if job.shared_key)
    for index, job in written.items():
        if index in holders or (job.shared_key and shared[key_gate(job)] > 1):
            logger.warning(
                "Job %d (%s) has the same unique_by key as an unfinished job, but they wait for "
                "different jobs, so both may run. To allow only one, pass an idempotency_key.",
                found[index].id,
                job.job_name,
            )
    return [found[index] for index in range(len(jobs))]


def _insert(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    has_ids = jobs[0].id is not None
    if not has_ids and len(jobs) >= COPY_FROM and not any(job.idempotency_key for job in jobs):
        # Django only wraps the errors of a cursor's own methods, which doesn't include COPY.
        with noting_failure(connection), connection.wrap_database_errors:
            ids = copy_jobs(connection, jobs)
        return list(map(EnqueuedJob, ids, [job.job_name for job in jobs], repeat(True)))
    # The statement for one job is cheaper to plan, but it refuses a key that may be shared.
    if not has_ids and len(jobs) == 1 and (inserted := enqueue_job(connection, jobs[0])):
        created = {0: inserted.id}
    else:
        written = enqueue_jobs(connection, jobs, [job.id for job in jobs] if has_ids else None)
        created = {one.position - 1: one.id for one in written}
    # A job that this call wrote stands in for its duplicates, even if it has expired already.
    keys = [job.identity or index for index, job in enumerate(jobs)]
    own = {keys[index]: job_id for index, job_id in created.items()}
    found = {index: own[key] for index, key in enumerate(keys) if key in own}
    taken = [index for index in range(len(jobs)) if index not in found]
    holders = find_unfinished(connection, [jobs[index] for index in taken]) if taken else []
    found |= {taken[one.position - 1]: one.id for one in holders}
    handles = {
        index: EnqueuedJob(job_id, jobs[index].job_name, created=index in created)
        for index, job_id in found.items()
    }
    if left := {index: jobs[index] for index in taken if index not in found}:
        _release_expired(connection, list(left.values()), may_wait=len(jobs) == 1)
        handles.update(zip(left, _insert(connection, list(left.values())), strict=True))
    return [handles[index] for index in range(len(jobs))]


def _release_expired(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], *, may_wait: bool
) -> None:
    """Take keys from expired jobs. Other inserts of them then wait for ours, never the reverse.

    Raises:
        ContendedKeyError: the holder of a key has finished instead, or is locked.
    """
    expired = find_expired(connection, jobs)
    if len(expired) < len(jobs):
        raise ContendedKeyError
    if may_wait:
        wait_for_duplicates(connection, expired)
    if set(release_keys(connection, expired)) != set(expired):
        raise ContendedKeyError
