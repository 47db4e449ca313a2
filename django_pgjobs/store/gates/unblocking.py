"""Unblocking: make jobs pending when their limit or group lets them start.

Unblocking is only a hint. An unblocked job is claimed like any other, and admission checks its
gates again. So any process may run these statements at any time.

The tenants in a limit's line take *turns*. A *use* is a start that counts against a rate limit,
and an *exhaustion* is a handler's report that the service accepts no more calls for a time.
``site_share`` is the fraction of the permits that jobs without a tenant get out of turn when a
crowd is waiting.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final

import psycopg

from ..claim import CROWD
from ..connections.placeholders import bigints
from ..execute import (
    Executor,
    JobId,
    execute,
    fetch_rows,
    fetch_value,
    fetch_values,
    run,
    run_after_lock,
)

#: The most limits in one statement. A sweep over many keys would hold their locks for too long.
_LINES_AT_ONCE: Final = 100


@dataclass(frozen=True, slots=True)
class UnblockedLimit:
    """The result of unblocking as many jobs as a limit has capacity for.

    Attributes:
        queues: the queue of each unblocked job.
        job_id: one of the unblocked jobs, or else an earlier one that hasn't started.
        opens_in: the time until a use of the rate, an exhaustion or a ticket expires.
        paused_tenant: a tenant that can't use its turn, because it or its job's queue is paused.
            None if no other tenant is waiting.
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

    ``gates`` maps each limit to the tenant to start after if it has no recorded turn. Only tests
    pass ``now``.
    """
    names = list(gates)
    limits = []
    for start in range(0, len(names), _LINES_AT_ONCE):
        part = names[start : start + _LINES_AT_ONCE]
        params = {
            "gates": part,
            "after_tenants": bigints(gates[gate] for gate in part),
            "site_share": site_share,
            "crowd": CROWD,
            "now": now,
        }
        limits += [UnblockedLimit(*row) for row in _unblock_lines(connection, params)]
    return limits


def _unblock_lines(connection: Executor, params: Mapping[str, Any]) -> list[tuple[Any, ...]]:
    """Unblock under the lines' locks if possible. Without them, only the order is less exact."""
    # Lock only on our own connections, which send both statements at once. Django's connection
    # would hold the locks between round trips, and could stall the workers.
    if isinstance(connection, psycopg.Connection):
        lock = ("gates/lock_lines", {"gates": params["gates"]})
        with suppress(psycopg.errors.LockNotAvailable):
            return run_after_lock(connection, lock, "gates/unblock_limits", params)
    return run(connection, "gates/unblock_limits", params)


def sweep_schedules(connection: Executor, gates: Iterable[str]) -> list[str]:
    """Delete the permits of finished runs. Return the schedules' gates that block jobs."""
    return fetch_values(connection, "gates/sweep_schedules", {"gates": list(gates)})


def release_tickets(connection: Executor, gates: Iterable[str]) -> None:
    """Free the permits that are set aside for unblocked jobs that no worker is claiming."""
    execute(connection, "gates/release_tickets", {"gates": list(gates)})


def prune_tickets(connection: Executor, *, limit: int) -> int:
    """Delete the tickets of finished jobs."""
    return len(fetch_values(connection, "gates/prune_tickets", {"limit": limit}))


def unblock_groups(connection: Executor, gates: Iterable[str]) -> list[str]:
    """Unblock the next jobs of groups; return their queues."""
    return fetch_values(connection, "gates/unblock_groups", {"gates": list(gates)})


def unblock_stalled(connection: Executor, gates: Mapping[str, int], *, limit: int) -> list[str]:
    """Unblock jobs whether or not their limits have room; return the queue of each.

    This is for a line whose unblocked jobs aren't being claimed, and so would leave it only one at
    a time. ``gates`` maps each limit to the tenant to start with.
    """
    params = {"gates": list(gates), "tenant_ids": bigints(gates.values()), "limit": limit}
    return fetch_values(connection, "gates/unblock_stalled", params)


def find_unclaimed(connection: Executor, ids: Iterable[JobId]) -> list[UnclaimedJob]:
    """Return the jobs that are still pending."""
    return fetch_rows(connection, "gates/find_unclaimed", {"ids": bigints(ids)}, UnclaimedJob)


def read_heads(connection: Executor, gates: Iterable[str]) -> list[FirstInLine]:
    """Return the first blocked job at each limit, and the one whose turn it is."""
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
