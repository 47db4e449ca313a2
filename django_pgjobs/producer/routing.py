"""Shard routing: insert each job on its shard, and never outside the caller's transaction.

A job's tenant and queue decide its shard. If the caller has a transaction open on another shard,
the job would survive that transaction's rollback. Most enqueues are then refused. A job that any
shard can run goes to the caller's shard instead: see ``split_by_callers_shards``.
"""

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
    has_transaction,
    is_likely_to_commit,
    list_transactions,
    uses_autocommit,
)


def on_common_shard(jobs: Sequence[NewJob]) -> AbstractContextManager[None]:
    """Return a context manager that selects the one shard that all of ``jobs`` belong on.

    Raises:
        EnqueueError: they belong on different shards, or the caller's transaction is on another.
    """
    if not get_settings().shards:
        return nullcontext()
    aliases = list(_group_by_shard([EnqueueRequest(job) for job in jobs]))
    if not aliases:
        # An empty batch has no job that decides its shard.
        aliases = [_choose_callers_shard(list_transactions())]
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
    by_shard = _group_by_shard(requests)
    check_transactions(by_shard)
    return by_shard


def split_by_callers_shards(requests: Sequence[EnqueueRequest]) -> dict[str, list[EnqueueRequest]]:
    """Like ``split_by_shard``, for jobs that any shard can run.

    If the caller has a transaction, but not on a job's shard, ``split_by_shard`` raises an error.
    This moves the job to a shard where the caller has one.
    """
    by_shard = _group_by_shard(requests)
    for alias in list(by_shard):
        if not has_transaction(alias) and (target := _shard_to_join(alias)):
            by_shard.setdefault(target, []).extend(by_shard.pop(alias))
    return dict(sorted(by_shard.items()))


def _group_by_shard(requests: Sequence[EnqueueRequest]) -> dict[str, list[EnqueueRequest]]:
    # Cached: the project's function may run a query, and its answer may change during this call.
    find_shard = cache(shard_for)
    by_shard: dict[str, list[EnqueueRequest]] = {}
    for request in requests:
        alias = find_shard(tenant=request.job.tenant_id, queue=request.job.queue)
        by_shard.setdefault(alias, []).append(request)
    # Write to shards in one order, because no server would detect a deadlock that spans two.
    return {alias: by_shard[alias] for alias in sorted(by_shard)}


def _shard_to_join(job_shard: str) -> str | None:
    """Return the shard on which to insert a job in place of ``job_shard``, or None to stay.

    The caller has no transaction on ``job_shard``.
    """
    in_transaction = [alias for alias in get_shards() if has_transaction(alias)]
    # If the job's shard has autocommit, the job is safe there, so move it only into a transaction
    # that the caller is going to commit. Without autocommit, nothing would commit the job on its
    # own shard either, so any transaction will do.
    if uses_autocommit(job_shard):
        in_transaction = [alias for alias in in_transaction if is_likely_to_commit(alias)]
    return _choose_callers_shard(in_transaction) if in_transaction else None


def _choose_callers_shard(in_transaction: Container[str]) -> str:
    """Choose one of the shards on which the caller has a transaction.

    If there is none, return the current tenant's shard.
    """
    tenant_shard = shard_for(tenant=default_tenant())
    first_shard, *other_shards = get_shards()
    # Prefer the tenant's shard, but always try the first shard last: ATOMIC_REQUESTS keeps a
    # transaction open there for every tenant.
    if tenant_shard in other_shards and tenant_shard in in_transaction:
        return tenant_shard
    for alias in (*other_shards, first_shard):
        if alias in in_transaction:
            return alias
    return tenant_shard
