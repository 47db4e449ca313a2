"""Admission control: check claimed jobs against their limits and groups.

Admission is strict: it runs under a lock, in a snapshot taken after the lock was acquired.
Unblocking is only a hint: any process may do it at any time. The jobs that are
blocked at one gate form its *line*. See docs/internals/gates.md.

A *use* is what a job spends of a rate limit, and a *payment* records that, so that it can be
refunded if the job doesn't start. The tenants in a line take *turns*. A job with several limits
*starves* if other jobs keep using up one limit while it waits for another, so it may *reserve*
permits. A limit is *exhausted* when a handler has reported that the service accepts no more calls
for a time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final

import psycopg

from ..connections.placeholders import bigints
from ..execute import (
    Call,
    Executor,
    FenceToken,
    JobId,
    WorkerId,
    execute,
    fetch_values,
    run_together,
)
from ..finish.finishing import UnsuccessfulEnding
from ..job_rows import RateLimitPayment

#: How long to wait for a gate's lock. Workers only hold one briefly.
GATE_LOCK_TIMEOUT: Final = "10s"

#: For ``skip_tenants``. It is short, because after a timeout a tenant merely keeps its turn.
_SKIP_LOCK_TIMEOUT: Final = "100ms"

#: For ``refund_uses``. It is short, because the wait delays other jobs' outcomes, and a shutdown.
_REFUND_LOCK_TIMEOUT: Final = "2s"


@dataclass(frozen=True, slots=True)
class DeclaredLimit:
    """A limit as declared in code. See ``Limit``."""

    name: str
    concurrency: int | None
    per_period: int | None
    period: timedelta | None


@dataclass(slots=True)
class GateRequest:
    """A claimed job's request to pass a gate.

    Attributes:
        gate: ``limit NAME``, ``limit NAME/KEY`` or ``group TENANT/KEY``.
        cost: the number of permits that it needs from a limit.
        payment: what it has spent of the limit's rate. ``admit_by_limits`` sets it.
    """

    id: JobId
    fence_token: FenceToken
    gate: str
    cost: int = 1
    payment: RateLimitPayment | None = None


@dataclass(frozen=True, slots=True)
class Refusal:
    """A job that may not start, and the gate that it has to wait at.

    Attributes:
        gate: None if no gate is closed, but the worker has no free slot for the job.
        cost: the number of permits that it needs from a limit; None for a group.
        has_row: False if the limit has no row in the database to check the job against. The code
            declares it, but ``declare_limits`` couldn't store it yet.
    """

    id: JobId
    gate: str | None
    cost: int | None = None
    has_row: bool = True


def declare_limits(connection: Executor, limits: Iterable[DeclaredLimit]) -> list[str]:
    """Store the limits declared in code; return the names of those that could not be written."""
    rows = sorted(limits, key=lambda limit: limit.name)
    params = {
        "names": [row.name for row in rows],
        "at_a_time": [row.concurrency for row in rows],
        "per_period": [row.per_period for row in rows],
        "periods": [row.period for row in rows],
    }
    return fetch_values(connection, "gates/declare_limits", params)


def admit_by_limits(
    connection: psycopg.Connection[Any],
    entries: Sequence[GateRequest],
    *,
    timeout: str = GATE_LOCK_TIMEOUT,
    now: datetime | None = None,
) -> list[Refusal]:
    """Admit as many claimed jobs as their limits allow, in the given order; return the others.

    Sends lock_gates and take_permits in one transaction and one round trip. The second takes its
    snapshot after the first has the lock, which is what makes limits strict. ``timeout`` bounds
    the wait for a lock. Only tests pass ``now``.
    """
    lock = lock_gates_call((entry.gate for entry in entries), timeout)
    _, rows = run_together(connection, lock, take_permits_call(entries, now=now))
    entries_by_job_and_gate = {(entry.id, entry.gate): entry for entry in entries}
    refusals = []
    for job_id, gate, cost, has_row, is_admitted, paid_at, uses in rows:
        if not is_admitted:
            refusals.append(Refusal(job_id, gate, cost, has_row))
        elif paid_at is not None:
            entries_by_job_and_gate[job_id, gate].payment = RateLimitPayment(gate, paid_at, uses)
    return refusals


def refund_uses(connection: psycopg.Connection[Any], payments: Sequence[RateLimitPayment]) -> None:
    """Refund payments to their rate limits. The caller must never refund a payment twice."""
    gates = [payment.gate for payment in payments]
    params = {
        "gates": gates,
        "paid_ats": [payment.paid_at for payment in payments],
        "uses": bigints(payment.uses for payment in payments),
    }
    lock = lock_gates_call(gates, _REFUND_LOCK_TIMEOUT)
    run_together(connection, lock, ("gates/refund_uses", params))


def skip_tenants(
    connection: psycopg.Connection[Any], unused: Sequence[tuple[JobId, str]]
) -> set[str]:
    """End the turns of tenants whose unblocked jobs haven't started.

    ``unused`` pairs each such job with its gate. Return the gates at which a turn has ended.
    """
    ids = bigints(job_id for job_id, _ in unused)
    gates = [gate for _, gate in unused]
    skip = ("gates/skip_tenants", {"ids": ids, "gates": gates})
    try:
        _, rows = run_together(connection, lock_gates_call(gates, _SKIP_LOCK_TIMEOUT), skip)
    except psycopg.errors.LockNotAvailable:
        return set()
    return {gate for (gate,) in rows}


def admit_by_groups(
    connection: psycopg.Connection[Any],
    entries: Sequence[GateRequest],
    *,
    timeout: str = GATE_LOCK_TIMEOUT,
) -> list[Refusal]:
    """Admit the claimed jobs that are next in their groups; return the others.

    See lock_gates and take_turns, and ``admit_by_limits``.
    """
    lock = lock_gates_call((entry.gate for entry in entries), timeout)
    _, rows = run_together(connection, lock, take_turns_call(entries))
    return [Refusal(job_id, gate) for job_id, gate, is_admitted in rows if not is_admitted]


def reserve_limits(
    connection: Executor, entries: Sequence[GateRequest], refusals: Mapping[JobId, Refusal]
) -> None:
    """Reserve permits for the refused jobs that are starving.

    ``entries`` has each such job once for each of its limits. ``refusals`` says which limit has
    refused it.
    """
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
    """Undo a worker's claims and block the jobs. Return the ids of those that were changed.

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


def delete_positions(connection: Executor, ids: Sequence[JobId]) -> None:
    """Delete the old group positions of redriven jobs."""
    execute(connection, "gates/delete_positions", {"ids": bigints(ids)})


def assign_positions(connection: Executor, ids: Sequence[JobId]) -> None:
    """Put new jobs at the end of their groups."""
    execute(connection, "gates/assign_positions", {"ids": bigints(ids)})


def prune_permits(connection: Executor, *, limit: int) -> int:
    """Delete the permits of finished attempts."""
    return len(fetch_values(connection, "gates/prune_permits", {"limit": limit}))


def prune_positions(connection: Executor, *, limit: int) -> int:
    """Delete the group positions of finished jobs."""
    return len(fetch_values(connection, "gates/prune_positions", {"limit": limit}))


def prune_uses(connection: Executor, *, limit: int) -> list[str]:
    """Delete expired uses of rate limits; return their gates."""
    return fetch_values(connection, "gates/prune_uses", {"limit": limit})


def prune_reservations(connection: Executor, *, limit: int) -> int:
    """Delete the reservations of finished jobs."""
    return len(fetch_values(connection, "gates/prune_reservations", {"limit": limit}))


def lock_gates_call(gates: Iterable[str], timeout: str) -> Call:
    """Return the statement that locks gates for admission."""
    return "gates/lock_gates", {"gates": list(set(gates)), "timeout": timeout}


def take_turns_call(entries: Sequence[GateRequest], handed: Collection[str] = ()) -> Call:
    """Return the statement that admits jobs to groups. ``handed`` has a handoff's groups."""
    return "gates/take_turns", {**_entry_params(entries), "handed_gates": list(handed)}


def take_permits_call(
    entries: Sequence[GateRequest],
    handed: Collection[tuple[str, str]] = (),
    now: datetime | None = None,
) -> Call:
    """Return the statement that admits jobs to limits. ``handed`` has gates with job names."""
    return "gates/take_permits", {
        **_entry_params(entries),
        "costs": bigints(entry.cost for entry in entries),
        "handed_gates": [gate for gate, _ in handed],
        "handed_names": [name for _, name in handed],
        "now": now,
    }


def _entry_params(entries: Sequence[GateRequest]) -> dict[str, Any]:
    return {
        "ids": bigints(entry.id for entry in entries),
        "fence_tokens": bigints(entry.fence_token for entry in entries),
        "gates": [entry.gate for entry in entries],
    }


# Limits that handlers have reported as exhausted.


def exhaust_limits(
    connection: Executor, endings: Sequence[UnsuccessfulEnding], *, worker_id: WorkerId
) -> None:
    """Pause the limits that the handlers of these attempts have reported as exhausted."""
    params = {
        "ids": [ending.id for ending in endings],
        "fence_tokens": [ending.fence_token for ending in endings],
        "gates": [ending.exhausted_gate for ending in endings],
        "durations": [ending.exhausted_for for ending in endings],
        "worker_id": worker_id,
    }
    execute(connection, "gates/exhaust_limits", params)


def find_exhausted(connection: Executor, gates: Iterable[str]) -> list[str]:
    """Return the gates that are exhausted."""
    return fetch_values(connection, "gates/find_exhausted", {"gates": list(gates)})
