"""Shard routing: insert each job on its shard, and never outside the caller's transaction."""

from __future__ import annotations

from collections.abc import Container, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import cache

from ..conf import get_settings, get_shards
from ..exceptions import EnqueueError
from ..shards import on_shard, shard_for
from ..store.enqueue import NewJob
from .enqueue_requests import EnqueueRequest
from .tenants import default_tenant
from .transactions import (
    check_transactions,
    expects_commit,
    has_transaction,
    list_transactions,
    uses_autocommit,
)


def on_common_shard(jobs: Sequence[NewJob]) -> AbstractContextManager[None]:
    """Choose the shard of jobs that belong together.

    Raises:
        EnqueueError: they belong on different shards, or the caller's transaction is on another.
    """
    if not get_settings().shards:
        return nullcontext()
    aliases = list(_route([EnqueueRequest(job) for job in jobs]))
    if not aliases:
        aliases = [_shard_of_caller(list_transactions())]
    if len(aliases) > 1:
        raise EnqueueError(
            "The jobs of a batch and its callbacks must be on one shard, but these belong on "
            f"{' and '.join(aliases)}. Give them the same tenant, or create one batch per shard."
        )
    check_transactions(aliases)
    return on_shard(aliases[0])


def split_by_shard(requests: Sequence[EnqueueRequest]) -> dict[str, list[EnqueueRequest]]:
    """Return the requests of each shard, in the order in which to write to the shards.

    Raises:
        EnqueueError: the caller's transaction is not on the shard of one of the jobs.
    """
    by_shard = _route(requests)
    check_transactions(by_shard)
    return by_shard


def follow_caller(requests: Sequence[EnqueueRequest]) -> dict[str, list[EnqueueRequest]]:
    """Like ``split_by_shard``, but move what that would refuse to the caller's shard, if any."""
    by_shard = _route(requests)
    for alias in list(by_shard):
        if not has_transaction(alias) and (target := _shard_to_join(alias)):
            by_shard.setdefault(target, []).extend(by_shard.pop(alias))
    return dict(sorted(by_shard.items()))


def _route(requests: Sequence[EnqueueRequest]) -> dict[str, list[EnqueueRequest]]:
    # Cached: the project's function may run a query, and its answer may change during this call.
    find = cache(shard_for)
    by_shard: dict[str, list[EnqueueRequest]] = {}
    for request in requests:
        alias = find(tenant=request.job.tenant_id, queue=request.job.queue)
        by_shard.setdefault(alias, []).append(request)
    # Sorted, because neither server would detect a deadlock that spans both.
    return {alias: by_shard[alias] for alias in sorted(by_shard)}


def _shard_to_join(own: str) -> str | None:
    """Return the shard whose transaction takes a job in place of its own shard, if any."""
    busy = [alias for alias in get_shards() if has_transaction(alias)]
    # Without autocommit, nothing would commit the job on its own shard either.
    if uses_autocommit(own):
        busy = [alias for alias in busy if expects_commit(alias)]
    return _shard_of_caller(busy) if busy else None


def _shard_of_caller(busy: Container[str]) -> str:
    """Choose among the shards that have a transaction, or else return the current tenant's."""
    home = shard_for(tenant=default_tenant())
    # The first shard last: ATOMIC_REQUESTS keeps a transaction open there for every tenant.
    first, *others = get_shards()
    candidates = [*sorted(others, key=lambda alias: alias != home), first]
    return next((alias for alias in candidates if alias in busy), home)
