"""Gate upkeep: unblock jobs that a dead worker left blocked, and prune stale gate records.

A gate is named by a string, such as ``job 42`` or ``limit api``. A *sweep* visits all gates that
have blocked jobs in the order of their names, one page in each call of ``run_once`` (a *step*).
A *use* is the record of a job's start, which counts against a rate limit until it expires.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from datetime import timedelta
from math import inf
from typing import Any

import psycopg

from ...producer.gates.unblocking import GATES_AT_MOST, unblock_at_gates
from ...schema.gate_names import BATCH, JOB, LIMIT
from ...store.enqueue import wake_workers
from ...store.execute import JobId
from ...store.gates.admission import (
    prune_permits,
    prune_positions,
    prune_reservations,
    prune_uses,
    skip_tenants,
)
from ...store.gates.dependencies import find_unsettled
from ...store.gates.unblocking import (
    find_unclaimed,
    list_blocked_gates,
    prune_tickets,
    release_tickets,
    unblock_stalled,
)
from ...store.keys.unique_keys import prune_keys
from ...store.run.cursors import prune_cursors
from ..service import Report


@dataclass(slots=True, kw_only=True)
class GateKeeper:
    """Sweeps over all gates with blocked jobs in turn, and prunes expired uses of rate limits.

    This is the safety net for what GateWatcher cannot see: records lost in a server crash, changes
    made by processes that run older code, and rate limits whose workers have died. With
    ``listen``, it wakes idle workers for the jobs that it unblocks.
    """

    listen: bool = True
    interval: timedelta = timedelta(seconds=1)
    name: str = "gates"
    # The last gate that the sweep has visited. Limits have their own position, so that a large
    # number of blocked dependents cannot delay them.
    _after: str = field(default="", init=False)
    _after_limit: str = field(default=LIMIT, init=False)
    # The jobs that the last step unblocked at limits, with their gates, to see whether they start.
    _last_unblocked: dict[JobId, str] = field(default_factory=dict, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Unblock the jobs that may start at the next gates of the sweep."""
        # A rate limit whose uses have expired has free permits again, so check its gate too.
        refilled = prune_uses(connection, limit=batch_size)
        gates = [*self._next_gates(connection), *refilled]
        stalled_queues = Counter(self._unblock_stalled_limits(connection, batch_size))
        # Each gate maps to the tenant that it served last. With 0, the turns start from the first.
        result = unblock_at_gates(connection, dict.fromkeys(gates, 0))
        self._last_unblocked |= {
            limit.job_id: limit.gate for limit in result.limits if limit.job_id
        }
        queues = stalled_queues + result.queues
        # If a limit's turn has gone to a paused tenant while others wait, step again at once.
        has_more_paused = any(limit.paused_tenant is not None for limit in result.limits)
        is_full = len(refilled) >= batch_size or has_more_paused
        report = report_unblocked(connection, queues, listen=self.listen, is_full=is_full)
        # Stay awake if a parent still has dependents that no worker is going to unblock, as when
        # one was skipped because its row was locked. The end of that lock would not wake the
        # service.
        parents = [gate for gate in gates if gate.startswith((JOB, BATCH))]
        must_recheck = parents and find_unsettled(connection, parents)
        return replace(report, is_partial=bool(self._after), max_sleep=0 if must_recheck else inf)

    def _next_gates(self, connection: psycopg.Connection[Any]) -> list[str]:
        """Return the next page of gates with blocked jobs, and the next page of such limits."""
        # The names of limits sort after those of all other gates.
        gates = list_blocked_gates(connection, after=self._after, limit=GATES_AT_MOST)
        others = [gate for gate in gates if gate < LIMIT]
        self._after = others[-1] if len(others) >= GATES_AT_MOST else ""
        limits = list_blocked_gates(connection, after=self._after_limit, limit=GATES_AT_MOST)
        self._after_limit = limits[-1] if len(limits) >= GATES_AT_MOST else LIMIT
        return others + limits

    def _unblock_stalled_limits(
        self, connection: psycopg.Connection[Any], batch_size: int
    ) -> list[str]:
        """Unblock a whole batch at each limit where the job unblocked last time is still pending.

        That job's queue is paused or has no worker, or its tenant is at its cap. Thousands like it
        may be next in line, and would keep other jobs from using the limit's free capacity. The
        tenant's turn ends too, in case a batch isn't enough.
        """
        gate_by_job = self._last_unblocked
        self._last_unblocked = {}
        unclaimed = find_unclaimed(connection, gate_by_job) if gate_by_job else []
        if not unclaimed:
            return []
        tenant_by_gate = {gate_by_job[job.id]: job.tenant_id for job in unclaimed}
        release_tickets(connection, tenant_by_gate)
        queues = unblock_stalled(connection, tenant_by_gate, limit=batch_size)
        job_by_gate = {gate_by_job[job.id]: job.id for job in unclaimed}
        gates_with_ended_turn = skip_tenants(
            connection, [(job_id, gate) for gate, job_id in job_by_gate.items()]
        )
        # Tenants take turns at a limit, so these will soon be next again. Check their jobs again
        # in the next step.
        self._last_unblocked = {job_by_gate[gate]: gate for gate in gates_with_ended_turn}
        return queues


def report_unblocked(
    connection: psycopg.Connection[Any], queues: Counter[str], *, listen: bool, is_full: bool
) -> Report:
    """Wake workers for the jobs that a step has unblocked, counted by queue; return its report."""
    if listen:
        for queue, count in queues.items():
            wake_workers(connection, queue=queue, count=count)
    return Report(notes={"unblocked": queues.total()} if queues else None, is_full=is_full)


@dataclass(frozen=True, slots=True, kw_only=True)
class GatePruner:
    """Deletes the gate records and cursors of finished jobs, and expired keys."""

    interval: timedelta = timedelta(minutes=10)
    name: str = "gate pruner"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Delete one batch of each."""
        pruners = (
            prune_permits,
            prune_positions,
            prune_keys,
            prune_cursors,
            prune_reservations,
            prune_tickets,
        )
        deleted = [prune(connection, limit=batch_size) for prune in pruners]
        return Report(is_full=max(deleted) >= batch_size)
