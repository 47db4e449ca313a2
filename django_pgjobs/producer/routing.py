"""Shard routing: insert each job on its shard, and never outside the caller's transaction."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import cache

from django.db import DEFAULT_DB_ALIAS, connections, transaction

from ..conf import get_settings, get_shards
from ..exceptions import EnqueueError
from ..shards import on_shard, shard_for
from ..store.enqueue import NewJob
from .enqueued import EnqueuedJob
from .options import current_tenant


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
    _check_transactions(aliases)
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
    _check_transactions(positions)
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
    home = shard_for(tenant=current_tenant(get_settings().current_tenant))
    # The first shard last: ATOMIC_REQUESTS keeps a transaction open there for every tenant.
    first, *others = get_shards()
    candidates = [*sorted(others, key=lambda alias: alias != home), first]
    return next(filter(_has_transaction, candidates), home)


def _check_transactions(aliases: Iterable[str]) -> None:
    """Reject a job that would commit at once although the caller expects a rollback to undo it."""
    busy = [alias for alias in (*get_shards(), DEFAULT_DB_ALIAS) if _has_transaction(alias)]
    for alias in aliases:
        if busy and alias not in busy:
            raise EnqueueError(
                f"The job belongs on the shard {alias!r}, but the open transaction is on "
                f"{busy[0]!r}, so the job would run even after a rollback. Check its tenant and "
                f"queue, or enqueue it in transaction.atomic(using={alias!r}) or in "
                f"transaction.on_commit(..., using={busy[0]!r})."
            )


def _has_transaction(alias: str) -> bool:
    connection = connections[alias]
    if not connection.in_atomic_block:
        # Not get_autocommit(), which would connect to each shard.
        return connection.connection is not None and not connection.autocommit
    # Ignore the blocks that TestCase opens on every database, so tests fail as production would.
    blocks = connection.atomic_blocks
    return any(not getattr(block, "_from_testcase", False) for block in blocks)
