"""Shard routing: insert each job on its shard, and never outside the caller's transaction."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import cache

from django.db import transaction

from ..conf import get_settings, get_shards
from ..exceptions import EnqueueError
from ..shards import on_shard, shard_for
from ..store.enqueue import NewJob
from .handles.enqueued import EnqueuedJob
from .tenants import default_tenant
from .transactions import check_transactions, has_transaction


def on_common_shard(jobs: Sequence[NewJob]) -> AbstractContextManager[None]:
    """Choose the shard of jobs that belong together.

    Raises:
        EnqueueError: they belong on different shards, or the caller's transaction is on another.
    """
    if not get_settings().shards:
        return nullcontext()
    aliases = list(_route(jobs)) or [_shard_of_caller()]
    if len(aliases) > 1:
        raise EnqueueError(
            "The jobs of a batch and its callbacks must be on one shard, but these belong on "
            f"{' and '.join(aliases)}. Give them the same tenant, or create one batch per shard."
        )
    check_transactions(aliases)
    return on_shard(aliases[0])


def write_by_shard(
    jobs: list[NewJob], write: Callable[[list[NewJob]], list[EnqueuedJob]]
) -> list[EnqueuedJob]:
    """Insert jobs on their shards, committing only once all are inserted. Keeps their order.

    Raises:
        EnqueueError: the caller's transaction is not on the shard of one of the jobs.
    """
    if not get_settings().shards:
        return write(jobs)
    positions = _route(jobs)
    check_transactions(positions)
    written: dict[int, EnqueuedJob] = {}
    with ExitStack() as transactions:
        for alias, part in positions.items():
            transactions.enter_context(transaction.atomic(using=alias))
            with on_shard(alias):
                written.update(zip(part, write([jobs[index] for index in part]), strict=True))
    return [written[index] for index in range(len(jobs))]


def _route(jobs: Sequence[NewJob]) -> dict[str, list[int]]:
    """Return the positions of the jobs of each shard."""
    # Cached: the project's function may run a query, and its answer may change during this call.
    find = cache(shard_for)
    positions: dict[str, list[int]] = {}
    for index, job in enumerate(jobs):
        positions.setdefault(find(tenant=job.tenant_id, queue=job.queue), []).append(index)
    # Sorted, because neither server would detect a deadlock that spans both.
    return dict(sorted(positions.items()))


def _shard_of_caller() -> str:
    """Return the shard for an empty batch: the one on which the caller can add jobs to it."""
    home = shard_for(tenant=default_tenant())
    # The first shard last: ATOMIC_REQUESTS keeps a transaction open there for every tenant.
    first, *others = get_shards()
    candidates = [*sorted(others, key=lambda alias: alias != home), first]
    return next(filter(has_transaction, candidates), home)
