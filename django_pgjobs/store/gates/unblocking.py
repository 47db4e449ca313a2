"""Unblocking: make jobs pending when their limit or group lets them start.

Unblocking is only a hint. An unblocked job is claimed like any other, and admission checks its
gates again. So any process may run these statements at any time.

The tenants in a limit's line take *turns*, in the order of their ids. Suppose that tenants 3 and 7
have jobs blocked at ``limit api``, tenant 3 was served last, and one permit becomes free. Then
``unblock_limits`` makes tenant 7's first job pending, and returns one ``UnblockedLimit`` with that
job's queue and id.

A *use* is a start that counts against a rate limit, and an *exhaustion* is a handler's report that
the service accepts no more calls for a time. ``site_share`` is the fraction of the permits that
jobs without a tenant get out of turn when a crowd is waiting.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final

import psycopg

from ..claim.claiming import CROWD
from ..connections.placeholders import bigints
from ..execute import (
    Call,
    Executor,
    JobId,
    execute,
    fetch_rows,
    fetch_value,
    fetch_values,
    run,
    run_together,
)

#: The most limits in one statement. A sweep over many keys would hold their locks for too long.
LINES_AT_ONCE: Final = 100


@dataclass(frozen=True, slots=True)
class UnblockedLimit:
    """The result of unblocking as many jobs as a limit has capacity for.

    Attributes:
        queues: the queue of each unblocked job.
        job_id: a job that this call has unblocked, or else one from an earlier call that still has
            its ticket. Maintenance checks it later: if it is still pending, the line has stalled.
        opens_in: the time until a use of the rate, an exhaustion or a ticket expires.
        paused_tenant: a tenant that holds up other tenants, if any. Its job was unblocked but
            can't start, because the tenant or the job's queue is paused. The caller passes the
            tenant to ``unblock_stalled``, so that the others get their turns.
    """

    gate: str
    queues: list[str]
    job_id: JobId | None
    opens_in: timedelta | None
    paused_tenant: int | None


@dataclass(frozen=True, slots=True)
class UnclaimedJob:
    """A job that was unblocked, and is still pending."""

    id: JobId
    tenant_id: int


@dataclass(frozen=True, slots=True)
class FirstInLine:
    """A tenant's first job in the line at a limit."""

    gate: str
    tenant_id: int
    job_name: str
    payload: str
    payload_version: int
    id: JobId


def unblock_limits(
    connection: Executor,
    gates: Mapping[str, int],
    *,
    site_share: float = 0.0,
    now: datetime | None = None,
) -> list[UnblockedLimit]:
    """Unblock as many jobs as the limits have capacity for.

    ``gates`` maps each limit's gate to the tenant that was served last. That is only a default,
    for a limit that has no record of whose turn it is. Only tests pass ``now``.
    """
    names = list(gates)
    limits = []
    for start in range(0, len(names), LINES_AT_ONCE):
        part = {gate: gates[gate] for gate in names[start : start + LINES_AT_ONCE]}
        rows = _run_under_lock(connection, *unblock_limits_calls(part, site_share, now))
        limits += [UnblockedLimit(*row) for row in rows]
    return limits


def unblock_limits_calls(
    gates: Mapping[str, int], site_share: float, now: datetime | None = None
) -> tuple[Call, Call]:
    """Return the two statements of ``unblock_limits``: the lock, and the unblocking."""
    params = {
        "gates": list(gates),
        "after_tenants": bigints(gates.values()),
        "site_share": site_share,
        "crowd": CROWD,
        "now": now,
    }
    return ("gates/lock_lines", {"gates": list(gates)}), ("gates/unblock_limits", params)


def _run_under_lock(connection: Executor, lock: Call, unblock: Call) -> list[tuple[Any, ...]]:
    """Unblock under the lines' locks if possible. Without them, only the order is less exact."""
    # Lock only on our own connections, which send both statements at once. Django's connection
    # would hold the locks between round trips, and could stall the workers.
    if isinstance(connection, psycopg.Connection):
        with suppress(psycopg.errors.LockNotAvailable):
            _, rows = run_together(connection, lock, unblock)
            return rows
    return run(connection, *unblock)


def sweep_schedules(connection: Executor, gates: Iterable[str]) -> list[str]:
    """Return those of the schedules' gates that have blocked jobs, and tidy up the others.

    A schedule's gate is a limit with one permit, which starts its runs one at a time. Where no job
    is blocked, this deletes the permits of finished runs, and ``unblock_limits`` isn't needed.
    """
    return fetch_values(connection, "gates/sweep_schedules", {"gates": list(gates)})


def release_tickets(connection: Executor, gates: Iterable[str]) -> None:
    """Free the permits that are set aside for unblocked jobs that no worker is claiming."""
    execute(connection, "gates/release_tickets", {"gates": list(gates)})


def prune_tickets(connection: Executor, *, limit: int) -> int:
    """Delete the tickets of finished jobs."""
    return len(fetch_values(connection, "gates/prune_tickets", {"limit": limit}))


def unblock_groups(connection: Executor, gates: Iterable[str]) -> list[str]:
    """Unblock the next jobs of groups; return their queues."""
    return fetch_values(connection, *unblock_groups_call(gates))


def unblock_groups_call(gates: Iterable[str]) -> Call:
    """Return the statement of ``unblock_groups``."""
    return "gates/unblock_groups", {"gates": list(gates)}


def unblock_stalled(connection: Executor, gates: Mapping[str, int], *, limit: int) -> list[str]:
    """Unblock jobs whether or not their limits have room; return the queue of each.

    A line *stalls* when the jobs at its front can't start, as when their queue is paused: each
    check unblocks only a few of them, and the jobs behind them wait although permits are free.
    This takes up to ``limit`` jobs out of the lines at once, so that the others reach the front.
    Admission blocks a job again if it still has to wait.

    ``gates`` maps each limit's gate to the tenant whose jobs go first. Tenants with higher ids
    follow.
    """
    params = {"gates": list(gates), "tenant_ids": bigints(gates.values()), "limit": limit}
    return fetch_values(connection, "gates/unblock_stalled", params)


def find_unclaimed(connection: Executor, ids: Iterable[JobId]) -> list[UnclaimedJob]:
    """Return the jobs that are still pending."""
    return fetch_rows(connection, "gates/find_unclaimed", {"ids": bigints(ids)}, UnclaimedJob)


def read_heads(connection: Executor, gates: Iterable[str]) -> list[FirstInLine]:
    """Return up to two blocked jobs for each limit.

    They are the first job of the tenant with the lowest id, and the first job of the tenant whose
    turn it is. If that is the same tenant, the limit has one row.
    """
    return fetch_rows(connection, "gates/read_heads", {"gates": list(gates)}, FirstInLine)


def may_unblock(connection: Executor) -> bool:
    """Return whether this role may unblock jobs."""
    return bool(fetch_value(connection, "gates/may_unblock", {}))


def list_blocked_gates(connection: Executor, *, after: str, limit: int) -> list[str]:
    """Return the gates with blocked jobs whose names sort after ``after``, in that order."""
    return fetch_values(connection, "gates/list_blocked_gates", {"after": after, "limit": limit})


def record_changes(connection: Executor, gates: Iterable[str]) -> None:
    """Leave a note for the maintenance process that some gates may have opened."""
    execute(connection, "gates/record_changes", {"gates": list(gates)})


def take_changes(connection: Executor, *, limit: int) -> list[str]:
    """Delete the notes of ``record_changes``, and return their gates."""
    return fetch_values(connection, "gates/take_changes", {"limit": limit})


def list_vacated_limits(connection: Executor, *, limit: int) -> list[str]:
    """Return the gates of the limits whose permits are still held by attempts that have ended."""
    return fetch_values(connection, "gates/list_vacated_limits", {"limit": limit})


def list_limit_values(connection: Executor) -> dict[str, str]:
    """Return what each limit allows, by name."""
    return dict(run(connection, "gates/list_limit_values", {}))
