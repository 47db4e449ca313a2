"""``FULL_REPLACE``: what becomes of the parents and the children of a superseded job."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from secrets import token_urlsafe

from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ..conf import get_settings, get_shards
from ..definitions.attempts.context import claimed_meta, running_job
from ..store.children import check_children, request_cancellation, schedule_sweeps
from ..store.execute import JobId
from ..store.keys import (
    Duplicate,
    find_followers,
    give_up_keys,
    inherit_parents,
    list_parent_ids,
    lock_duplicates,
    wait_for_duplicates,
)
from .after_commit import unblock_after_commit
from .duplicates import started
from .enqueued import EnqueuedJob
from .key_order import ContendedKeyError


def take_over(
    connection: BaseDatabaseWrapper, successor: EnqueuedJob, duplicates: Sequence[Duplicate]
) -> None:
    """Stop the work of the started duplicates, and give their parents to a job that was added."""
    old = [one.id for one in started(duplicates)]
    if not (old and get_settings().full_replace) or _is_called_by(old):
        return
    _cancel_children(connection, old)
    if successor.created and (parents := set(list_parent_ids(connection, old))):
        # A parent that waits for an old job is going to wait for the new one.
        parents -= set(find_followers(connection, parents, [*old, successor.id]))
        unblock_after_commit(inherit_parents(connection, successor.id, old, parents))


def disown_cancelled(
    connection: BaseDatabaseWrapper, holders: Collection[JobId], *, may_wait: bool
) -> list[JobId]:
    """Take the keys from the children that are about to be cancelled, and return those.

    An enqueue that returned such a child would keep it alive, with its old arguments.

    Raises:
        ContendedKeyError: one of them has finished, or is locked.
    """
    if not (holders and get_settings().full_replace):
        return []
    if ids := list(check_children(connection, holders)):
        lock = wait_for_duplicates if may_wait else lock_duplicates
        if len(lock(connection, ids)) < len(ids):
            raise ContendedKeyError
        give_up_keys(connection, ids)
    return ids


def _is_called_by(ids: Sequence[JobId]) -> bool:
    """Return whether the caller is one of these jobs or their children, and so continues them."""
    if (caller := running_job()) is None:
        return False
    return not {caller.id, *map(int, claimed_meta(caller).get("workflows", ()))}.isdisjoint(ids)


def _cancel_children(connection: BaseDatabaseWrapper, ids: Sequence[JobId]) -> None:
    """Leave a request for workers and maintenance, because a producer may not finish jobs."""
    token = token_urlsafe(6)

    def request(alias: str) -> None:
        request_cancellation(connections[alias], ids, token=token, tenants=None)
        schedule_sweeps(connections[alias])

    def request_after_commit(alias: str) -> None:
        transaction.on_commit(lambda: request(alias), using=connection.alias, robust=True)

    request(connection.alias)
    # The caller's rollback wouldn't undo a request on another shard.
    for alias in set(get_shards()) - {connection.alias}:
        request_after_commit(alias)
