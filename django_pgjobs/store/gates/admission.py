"""Admission control: check claimed jobs against their limits and groups, and unblock others.

Admission is strict: it runs under a lock, in a snapshot taken after the lock was acquired.
Unblocking is only a hint: any process may do it at any time, without a lock. The jobs that are
blocked at one gate form its *line*. See docs/internals/gates.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final

import psycopg

from ...sql import statement
from ..connections.arrays import bigints
from ..connections.stateless import execute_together
from ..execute import (
    Executor,
    FenceToken,
    JobId,
    WorkerId,
    execute,
    fetch_rows,
    fetch_value,
    fetch_values,
    run,
)

#: How long to wait for a gate's lock. Workers only hold one briefly.
GATE_LOCK_TIMEOUT: Final = "10s"


@dataclass(frozen=True, slots=True)
class DeclaredLimit:
    """A limit as declared in code; see ``django_pgjobs.Limit``."""

    name: str
    at_a_time: int | None
    per_period: int | None
    period: timedelta | None


@dataclass(slots=True)
class Entry:
    """A claimed job's request to pass a gate.

    Attributes:
        gate: ``limit NAME``, ``limit NAME/KEY`` or ``group TENANT/KEY``.
        cost: the number of permits that it needs from a limit.
    """

    id: JobId
    fence_token: FenceToken
    gate: str
    cost: int = 1


@dataclass(frozen=True, slots=True)
class Refusal:
    """A job that may not start, and the gate that it has to wait at.

    Attributes:
        gate: None if no gate is closed, but the worker has no free slot for the job.
        cost: the number of permits that it needs from a limit; None for a group.
        has_row: False if the limit is declared but its row could not be written yet.
    """

    id: JobId
    gate: str | None
    cost: int | None = None
    has_row: bool = True


@dataclass(frozen=True, slots=True)
class UnblockedLimit:
    """The result of unblocking as many jobs as a limit has capacity for.

    Attributes:
        queues: the queue of each unblocked job.
        job_id: one of the unblocked jobs.
        opens_in: the time until a rate limit may have capacity again.
    """

    gate: str
    queues: list[str]
    job_id: JobId | None
    opens_in: timedelta | None


@dataclass(frozen=True, slots=True)
class UnclaimedJob:
    """A job that was unblocked, and is still pending."""

    id: JobId
    tenant_id: int


@dataclass(frozen=True, slots=True)
class Head:
    """The first job in the line at a gate."""

    gate: str
    tenant_id: int
    job_name: str
    payload: str
    payload_version: int


def declare_limits(connection: Executor, limits: Iterable[DeclaredLimit]) -> list[str]:
    """Store the limits declared in code; return the names of those that could not be written.

    See sql/gates/declare_limits.sql.
    """
    rows = sorted(limits, key=lambda limit: limit.name)
    params = {
        "names": [row.name for row in rows],
        "at_a_time": [row.at_a_time for row in rows],
        "per_period": [row.per_period for row in rows],
        "periods": [row.period for row in rows],
    }
    return fetch_values(connection, "gates/declare_limits", params)


def admit_by_limits(
    connection: psycopg.Connection[Any],
    entries: Sequence[Entry],
    *,
    timeout: str = GATE_LOCK_TIMEOUT,
    now: datetime | None = None,
) -> list[Refusal]:
    """Admit as many claimed jobs as their limits allow, in the given order; return the others.

    Sends sql/gates/lock_gates.sql and sql/gates/take_permits.sql in one transaction and one round
    trip. The second takes its snapshot after the first has the lock, which is what makes limits
    strict. ``timeout`` bounds the wait for a lock. Only tests pass ``now``.
    """
    _, rows = execute_together(
        connection,
        [
            (statement("gates/lock_gates"), {"gates": _gates(entries), "timeout": timeout}),
            (statement("gates/take_permits"), _permit_params(entries, now)),
        ],
    )
    return [Refusal(*row) for row in rows]


def admit_by_groups(
    connection: psycopg.Connection[Any],
    entries: Sequence[Entry],
    *,
    timeout: str = GATE_LOCK_TIMEOUT,
) -> list[Refusal]:
    """Admit the claimed jobs that are next in their groups; return the others.

    See sql/gates/lock_gates.sql and sql/gates/take_turns.sql, and ``admit_by_limits``.
    """
    _, rows = execute_together(
        connection,
        [
            (statement("gates/lock_gates"), {"gates": _gates(entries), "timeout": timeout}),
            (statement("gates/take_turns"), _entry_params(entries)),
        ],
    )
    return [Refusal(*row) for row in rows]


def reserve_limits(
    connection: Executor, entries: Sequence[Entry], refusals: Mapping[JobId, Refusal]
) -> None:
    """Reserve permits for rejected jobs that are starving. See sql/gates/reserve_limits.sql."""
    params = {
        "ids": bigints(entry.id for entry in entries),
        "gates": [entry.gate for entry in entries],
        "costs": [entry.cost for entry in entries],
        "waits_for": [refusals[entry.id].gate for entry in entries],
    }
    execute(connection, "gates/reserve_limits", params)


def block_jobs(
    connection: Executor,
    refusals: Sequence[Refusal],
    fence_tokens: Sequence[FenceToken],
    *,
    worker_id: WorkerId,
) -> list[JobId]:
    """Undo a worker's claims and block the jobs. See sql/gates/block_jobs.sql.

    ``fence_tokens`` must be in the same order as ``refusals``.
    """
    params = {
        "ids": bigints(refusal.id for refusal in refusals),
        "fence_tokens": bigints(fence_tokens),
        "gates": [refusal.gate for refusal in refusals],
        "costs": [refusal.cost for refusal in refusals],
        "worker_id": worker_id,
    }
    return fetch_values(connection, "gates/block_jobs", params)


def unblock_limits(
    connection: Executor, gates: Mapping[str, int], *, now: datetime | None = None
) -> list[UnblockedLimit]:
    """Unblock as many jobs as the limits have capacity for. See sql/gates/unblock_limits.sql.

    ``gates`` maps each limit to the tenant that was served last. Only tests pass ``now``.
    """
    params = {"gates": list(gates), "after_tenants": bigints(gates.values()), "now": now}
    return fetch_rows(connection, "gates/unblock_limits", params, UnblockedLimit)


def unblock_groups(connection: Executor, gates: Iterable[str]) -> list[str]:
    """Unblock the next jobs of groups; return their queues. See sql/gates/unblock_groups.sql."""
    return fetch_values(connection, "gates/unblock_groups", {"gates": list(gates)})


def unblock_stalled(connection: Executor, gates: Mapping[str, int], *, limit: int) -> list[str]:
    """Unblock jobs regardless of capacity; return queues. See sql/gates/unblock_stalled.sql."""
    params = {"gates": list(gates), "tenant_ids": bigints(gates.values()), "limit": limit}
    return fetch_values(connection, "gates/unblock_stalled", params)


def find_unclaimed(connection: Executor, ids: Iterable[JobId]) -> list[UnclaimedJob]:
    """Return the jobs that are still pending. See sql/gates/find_unclaimed.sql."""
    return fetch_rows(connection, "gates/find_unclaimed", {"ids": bigints(ids)}, UnclaimedJob)


def read_heads(connection: Executor, gates: Iterable[str]) -> list[Head]:
    """Return the first blocked job at each gate. See sql/gates/read_heads.sql."""
    return fetch_rows(connection, "gates/read_heads", {"gates": list(gates)}, Head)


def may_unblock(connection: Executor) -> bool:
    """Return whether this role may unblock jobs. See sql/gates/may_unblock.sql."""
    return bool(fetch_value(connection, "gates/may_unblock", {}))


def delete_positions(connection: Executor, ids: Sequence[JobId]) -> None:
    """Delete the old group positions of redriven jobs. See sql/gates/delete_positions.sql."""
    execute(connection, "gates/delete_positions", {"ids": bigints(ids)})


def assign_positions(connection: Executor, ids: Sequence[JobId]) -> None:
    """Put new jobs at the end of their groups. See sql/gates/assign_positions.sql."""
    execute(connection, "gates/assign_positions", {"ids": bigints(ids)})


def list_blocked_gates(connection: Executor, *, after: str, limit: int) -> list[str]:
    """Return the next gates that have blocked jobs. See sql/gates/list_blocked_gates.sql."""
    return fetch_values(connection, "gates/list_blocked_gates", {"after": after, "limit": limit})


def prune_permits(connection: Executor, *, limit: int) -> int:
    """Delete the permits of finished attempts. See sql/gates/prune_permits.sql."""
    return len(fetch_values(connection, "gates/prune_permits", {"limit": limit}))


def prune_positions(connection: Executor, *, limit: int) -> int:
    """Delete the group positions of finished jobs. See sql/gates/prune_positions.sql."""
    return len(fetch_values(connection, "gates/prune_positions", {"limit": limit}))


def prune_uses(connection: Executor, *, limit: int) -> list[str]:
    """Delete expired uses of rate limits; return their gates. See sql/gates/prune_uses.sql."""
    return fetch_values(connection, "gates/prune_uses", {"limit": limit})


def prune_reservations(connection: Executor, *, limit: int) -> int:
    """Delete the reservations of finished jobs. See sql/gates/prune_reservations.sql."""
    return len(fetch_values(connection, "gates/prune_reservations", {"limit": limit}))


def _gates(entries: Sequence[Entry]) -> list[str]:
    return list({entry.gate for entry in entries})


def _permit_params(entries: Sequence[Entry], now: datetime | None) -> dict[str, Any]:
    return {
        **_entry_params(entries),
        "costs": bigints(entry.cost for entry in entries),
        "now": now,
    }


def _entry_params(entries: Sequence[Entry]) -> dict[str, Any]:
    return {
        "ids": bigints(entry.id for entry in entries),
        "fence_tokens": bigints(entry.fence_token for entry in entries),
        "gates": [entry.gate for entry in entries],
    }


def record_changes(connection: Executor, gates: Iterable[str]) -> None:
    """Record that some gates may have opened. See sql/gates/record_changes.sql."""
    execute(connection, "gates/record_changes", {"gates": list(gates)})


def take_changes(connection: Executor, *, limit: int) -> list[str]:
    """Delete recorded changes and return their gates. See sql/gates/take_changes.sql."""
    return fetch_values(connection, "gates/take_changes", {"limit": limit})


def list_vacated_limits(connection: Executor, *, limit: int) -> list[str]:
    """Return limits with permits of finished attempts. See sql/gates/list_vacated_limits.sql."""
    return fetch_values(connection, "gates/list_vacated_limits", {"limit": limit})


def list_limit_values(connection: Executor) -> dict[str, str]:
    """Return what each limit allows, by name. See sql/gates/list_limit_values.sql."""
    return dict(run(connection, "gates/list_limit_values", {}))
