"""Statements for batches that are cancelled as a whole.

The cancellation is stored with the batch, so that it also applies to members that join later. It
may be limited to the members of some ``tenants``. None means all tenants.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from ..connections.placeholders import bigints
from ..execute import Executor, JobId, execute, fetch_values, run


@dataclass(frozen=True, slots=True)
class Member:
    """A job with the batch that it is in, or was meant for."""

    id: JobId
    batch_id: int
    tenant_id: int


def mark_batch_cancelled(
    connection: Executor, batch_id: int, *, tenants: Collection[int] | None
) -> bool:
    """Cancel a batch for these tenants. Return False if they have no unfinished member."""
    params = {"batch_id": batch_id, "tenants": None if tenants is None else sorted(tenants)}
    return bool(fetch_values(connection, "dependencies/mark_batch_cancelled", params))


def list_unfinished_members(
    connection: Executor,
    batch_id: int,
    *,
    tenants: Collection[int] | None,
    after_id: int,
    limit: int,
) -> list[JobId]:
    """Return the next unfinished members of a batch, in ascending order."""
    params = {
        "batch_id": batch_id,
        "tenants": None if tenants is None else sorted(tenants),
        "after_id": after_id,
        "limit": limit,
    }
    return fetch_values(connection, "dependencies/list_unfinished_members", params)


def find_cancelled_batches(
    connection: Executor, ids: Iterable[int]
) -> dict[int, list[int] | None]:
    """Map the batches that are cancelled to the tenants that this applies to; None for all."""
    rows = run(connection, "dependencies/find_cancelled_batches", {"ids": bigints(ids)})
    return {row[0]: row[1] for row in rows}


def find_cancelled_members(connection: Executor, members: Sequence[Member]) -> list[Member]:
    """Return the members whose batch is cancelled for their tenant."""
    if not members:
        return []
    tenants_by_batch = find_cancelled_batches(connection, {member.batch_id for member in members})

    def is_cancelled(member: Member) -> bool:
        tenants = tenants_by_batch.get(member.batch_id, [])
        return tenants is None or member.tenant_id in tenants

    return [member for member in members if is_cancelled(member)]


def clear_batch_cancellations(connection: Executor, ids: Iterable[int]) -> None:
    """Let cancelled batches run their members again."""
    execute(connection, "dependencies/clear_batch_cancellations", {"ids": bigints(ids)})
