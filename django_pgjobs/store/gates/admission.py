"""Admission control: let claimed jobs begin by their limits and groups, and unblock others.

Admission is strict: under a lock, in a snapshot younger than the lock. Unblocking is a hint:
without a lock, at any time, by any process. See docs/explanation/gates.md.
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
from ..execute import Executor, FenceToken, JobId, WorkerId, execute, fetch_rows, fetch_values

#: Longest wait for the lock of a gate. Workers hold one for a moment only.
GATE_LOCK_TIMEOUT: Final = "10s"


@dataclass(frozen=True, slots=True)
class DeclaredLimit:
    """A limit as the code has it; see ``definitions.limits.Limit``."""

    name: str
    at_a_time: int | None
    per_period: int | None
    period: timedelta | None


@dataclass(slots=True)
class Entry:
    """Request of a claimed job to pass a gate.

    Attributes:
        gate: ``limit NAME``, ``limit NAME/KEY`` or ``group TENANT/KEY``.
        cost: how much of a limit.
    """

    id: JobId
    fence_token: FenceToken
    gate: str
    cost: int = 1


@dataclass(frozen=True, slots=True)
class Refusal:
    """A job that may not begin, and what it has to wait for.

    Attributes:
        gate: None for nothing: its worker has no place for it.
        cost: how much of a limit it needs; None for a group.
        has_row: False for a limit that is declared, but could not be written yet.
    """

    id: JobId
    gate: str | None
    cost: int | None = None
    has_row: bool = True


@dataclass(frozen=True, slots=True)
class UnblockedLimit:
    """A limit after as many jobs were unblocked as it has room for.

    Attributes:
        queues: of each job unblocked.
        job_id: one of them.
        last_tenant: whose turn it was last.
        opens_in: until a rate limit may have more room.
    """

    gate: str
    queues: list[str]
    job_id: JobId | None
    last_tenant: int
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


def declare_limits(connection: Executor, limits: Iterable[DeclaredLimit]) -> list[str]:
    """Write down what the code declares; return the names of those that could not be written.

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
    """Let jobs begin as far as their limits have room; return the others.

    See sql/gates/lock_gates.sql and sql/gates/take_permits.sql. They are sent in one transaction and
    one round trip. The snapshot of the second is younger than the lock of the first: that makes
    limits strict.

    Args:
        connection: of the worker that has claimed the jobs.
        entries: of the most urgent job first.
        timeout: longest wait for a lock.
        now: None for the server's clock; only tests pass a value.
    """
    _, rows = execute_together(
        connection,
        [
            (statement("gates/lock_gates"), {"gates": _gates(entries), "timeout": timeout}),
            (statement("gates/take_permits"), _seats(entries, now)),
        ],
    )
    return [Refusal(*row) for row in rows]


def admit_by_groups(
    connection: psycopg.Connection[Any],
    entries: Sequence[Entry],
    *,
    timeout: str = GATE_LOCK_TIMEOUT,
) -> list[Refusal]:
    """Let jobs begin that are the next of their groups; return the others.

    See sql/gates/lock_gates.sql and sql/gates/take_turns.sql, and ``admit_by_limits``.
    """
    _, rows = execute_together(
        connection,
        [
            (statement("gates/lock_gates"), {"gates": _gates(entries), "timeout": timeout}),
            (statement("gates/take_turns"), _turns(entries)),
        ],
    )
    return [Refusal(*row) for row in rows]


def reserve_limits(
    connection: Executor, entries: Sequence[Entry], refusals: Mapping[JobId, Refusal]
) -> None:
    """Reserve limits for refused jobs that starve. See sql/gates/reserve_limits.sql."""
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
    """Undo claims, and have the jobs wait. See sql/gates/block_jobs.sql.

    Args:
        connection: to the tables.
        refusals: what each job waits for.
        fence_tokens: of their claims, in the same order.
        worker_id: who has claimed them.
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
    """Unblock as many jobs as there is room for. See sql/gates/unblock_limits.sql.

    Args:
        connection: to the tables.
        gates: limits, each with the tenant whose turn was last.
        now: None for the server's clock; only tests pass a value.
    """
    params = {"gates": list(gates), "after_tenants": bigints(gates.values()), "now": now}
    return fetch_rows(connection, "gates/unblock_limits", params, UnblockedLimit)


def unblock_groups(connection: Executor, gates: Iterable[str]) -> list[str]:
    """Unblock the next jobs of groups; return their queues. See sql/gates/unblock_groups.sql."""
    return fetch_values(connection, "gates/unblock_groups", {"gates": list(gates)})


def recall_lines(connection: Executor, gates: Mapping[str, int], *, limit: int) -> list[str]:
    """Unblock jobs with or without room; return their queues. See sql/gates/recall_lines.sql."""
    params = {"gates": list(gates), "tenant_ids": bigints(gates.values()), "limit": limit}
    return fetch_values(connection, "gates/recall_lines", params)


def find_unclaimed(connection: Executor, ids: Iterable[JobId]) -> list[UnclaimedJob]:
    """Return the jobs that are still pending. See sql/gates/find_unclaimed.sql."""
    return fetch_rows(connection, "gates/find_unclaimed", {"ids": bigints(ids)}, UnclaimedJob)


def read_heads(connection: Executor, gates: Iterable[str]) -> list[Head]:
    """Return the first job of some lines. See sql/gates/read_heads.sql."""
    return fetch_rows(connection, "gates/read_heads", {"gates": list(gates)}, Head)


def may_unblock(connection: Executor) -> bool:
    """Return whether this role may unblock jobs. See sql/gates/may_unblock.sql."""
    (answer,) = fetch_values(connection, "gates/may_unblock", {})
    return bool(answer)


def forget_positions(connection: Executor, ids: Sequence[JobId]) -> None:
    """Remove the old places of redriven jobs. See sql/gates/forget_positions.sql."""
    execute(connection, "gates/forget_positions", {"ids": bigints(ids)})


def assign_positions(connection: Executor, ids: Sequence[JobId]) -> None:
    """Put new jobs at the end of their groups. See sql/gates/assign_positions.sql."""
    execute(connection, "gates/assign_positions", {"ids": bigints(ids)})


def list_lines(connection: Executor, *, after: str, limit: int) -> list[str]:
    """Return for what jobs wait. See sql/gates/list_lines.sql."""
    return fetch_values(connection, "gates/list_lines", {"after": after, "limit": limit})


def prune_permits(connection: Executor, *, limit: int) -> int:
    """Forget seats that count for nothing. See sql/gates/prune_permits.sql."""
    return len(fetch_values(connection, "gates/prune_permits", {"limit": limit}))


def prune_positions(connection: Executor, *, limit: int) -> int:
    """Forget places that count for nothing. See sql/gates/prune_positions.sql."""
    return len(fetch_values(connection, "gates/prune_positions", {"limit": limit}))


def prune_uses(connection: Executor, *, limit: int) -> list[str]:
    """Forget uses that are over; return the gate of each. See sql/gates/prune_uses.sql."""
    return fetch_values(connection, "gates/prune_uses", {"limit": limit})


def prune_reservations(connection: Executor, *, limit: int) -> int:
    """Forget reservations of jobs that are gone. See sql/gates/prune_reservations.sql."""
    return len(fetch_values(connection, "gates/prune_reservations", {"limit": limit}))


def _gates(entries: Sequence[Entry]) -> list[str]:
    return list({entry.gate for entry in entries})


def _seats(entries: Sequence[Entry], now: datetime | None) -> dict[str, Any]:
    return {**_turns(entries), "costs": bigints(entry.cost for entry in entries), "now": now}


def _turns(entries: Sequence[Entry]) -> dict[str, Any]:
    return {
        "ids": bigints(entry.id for entry in entries),
        "fence_tokens": bigints(entry.fence_token for entry in entries),
        "gates": [entry.gate for entry in entries],
    }
