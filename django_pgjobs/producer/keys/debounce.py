"""Debounce: an enqueue updates the arguments and start time of a waiting job with the same key.

It never waits for another transaction. If the waiting job is locked, a second job is inserted, so
there may be an extra run but never a missed one. The statement ``replace_jobs`` computes the new
start time, in ``store/replacement.sql``.
"""

from __future__ import annotations

from collections.abc import Sequence

from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.enqueue import NewJob
from ...store.keys import lock_debounced, share_keys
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
