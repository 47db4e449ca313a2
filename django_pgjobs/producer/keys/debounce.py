"""Debounce: an enqueue updates the arguments and start time of a waiting job with the same key.

It never waits for another transaction. If the waiting job is locked, a second job is inserted, so
there may be an extra run but never a missed one. The statement ``replace_jobs`` computes the new
start time, in ``store/replacement.sql``.
"""

from __future__ import annotations

from collections.abc import Sequence

from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.keys import lock_debounced, share_keys
from ..enqueue_requests import EnqueueRequest, at_position, unresolved
from ..inserting import insert_or_find, with_shared_key
from .former_names import lookups_for_all_names
from .replacement import replace_arguments


def enqueue_debounced(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Update the waiting jobs and insert the rest. The requests' keys must be distinct.

    Each request is one job of the enqueue. ``resolve`` sets the job that is returned for it.

    Needs an open transaction. The caller then assigns the jobs their positions in their groups.
    """
    if not requests:
        return
    # Lock the waiting job of each key, under the job's current and former names, and update it.
    lookups = lookups_for_all_names(requests)
    locked = lock_debounced(connection, [lookup.job for lookup in lookups])
    changes = {}
    for position, job_id in locked.items():
        lookup = at_position(lookups, position)
        lookup.request.resolve(job_id, "replaced")
        changes[job_id] = lookup.job
    if changes:
        replace_arguments(connection, changes)
        # Record their keys outside the unique index, as for the new jobs below.
        share_keys(connection, changes)

    to_insert = unresolved(requests)
    for request in to_insert:
        # The key stays out of the unique index, because a running or locked job may have it too.
        request.job = with_shared_key(request.job)
    insert_or_find(connection, to_insert)
