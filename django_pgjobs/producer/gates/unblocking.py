"""Unblocking: make blocked jobs pending when their limit, group or dependencies let them start.

An unblocked job is claimed like any other and its gates are checked again. So any process may do
this at any time, and may die halfway: the maintenance process rechecks the gates that changed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from ... import signals
from ...schema.gate_names import BATCH, GROUP, JOB, LIMIT, SCHEDULE, SUPERSEDED
from ...states import SUPERSEDED_BY, EndReason, JobStatus
from ...store.claim.claiming import SITE_SHARE
from ...store.execute import Executor, JobId, open_transaction
from ...store.gates.unblocking import (
    UnblockedLimit,
    sweep_schedules,
    unblock_groups,
    unblock_limits,
    unblock_stalled,
)
from ...store.keys.replacement import hand_over_dependents, lock_duplicates
from ...store.operations.administer import CancelledJob, Cause, cancel_jobs
from ...store.steps.children import check_children
from .dependents import unblock_dependents

#: The most gates to check in one call.
GATES_AT_MOST: Final = 500

#: The most jobs of paused tenants that one call unblocks, to reach the jobs behind them.
_PAUSED_AT_MOST: Final = 1_000


@dataclass(frozen=True, slots=True)
class Unblocked:
    """How many jobs became pending in each queue, and the current state of the limits checked."""

    queues: Counter[str]
    limits: list[UnblockedLimit]


def unblock_at_gates(connection: Executor, gates: Mapping[str, int]) -> Unblocked:
    """Unblock the jobs that may start now.

    ``gates`` maps each gate's name, whose prefix gives its kind, to the tenant that it served
    last. Tenants take turns at a limit, starting after that one.
    """
    # Superseded jobs wait at a special gate to be cancelled, which may open other gates.
    if SUPERSEDED in gates:
        with open_transaction(connection):
            cancelled, freed_gates = cancel_superseded(connection)
        if ids := [job.id for job in cancelled]:
            signals.jobs_cancelled.send_robust(None, job_ids=ids, reason="superseded")
        # Check those gates too. 0 stands for the tenant that was served last, which isn't known.
        gates = {**dict.fromkeys(freed_gates, 0), **gates}
    limits = {gate: tenant for gate, tenant in gates.items() if gate.startswith(LIMIT)}
    groups = [gate for gate in gates if gate.startswith(GROUP)]
    parent_gates = [gate for gate in gates if gate.startswith((JOB, BATCH))]

    # A schedule whose runs must not overlap has a limit. Free the permits of its finished runs,
    # and skip it if it blocks no jobs.
    if schedules := {gate for gate in limits if gate.startswith(SCHEDULE)}:
        blocking_schedules = sweep_schedules(connection, schedules)
        for gate in schedules.difference(blocking_schedules):
            del limits[gate]

    # Jobs without a tenant get a fixed share of a limit at which many tenants are waiting.
    checked_limits = unblock_limits(connection, limits, site_share=SITE_SHARE) if limits else []
    queues = Counter(queue for limit in checked_limits for queue in limit.queues)

    if paused_tenants := _find_paused_tenants(checked_limits):
        queues.update(unblock_paused_tenants(connection, checked_limits))
        rechecked_limits = unblock_limits(connection, paused_tenants)
        queues.update(queue for limit in rechecked_limits for queue in limit.queues)
        other_limits = [limit for limit in checked_limits if limit.gate not in paused_tenants]
        checked_limits = other_limits + rechecked_limits

    if groups:
        queues.update(unblock_groups(connection, groups))
    if parent_gates:
        queues.update(unblock_dependents(connection, parent_gates))
    return Unblocked(queues, checked_limits)


def unblock_paused_tenants(connection: Executor, limits: Sequence[UnblockedLimit]) -> list[str]:
    """Take paused tenants' jobs out of the lines. The caller then checks these limits again.

    A limit moves on to the next tenant only when a job starts, and a paused job never starts.
    """
    tenants = _find_paused_tenants(limits)
    return unblock_stalled(connection, tenants, limit=_PAUSED_AT_MOST) if tenants else []


def _find_paused_tenants(limits: Sequence[UnblockedLimit]) -> dict[str, int]:
    return {limit.gate: limit.paused_tenant for limit in limits if limit.paused_tenant is not None}


def cancel_superseded(
    connection: Executor, among: list[JobId] | None = None
) -> tuple[list[CancelledJob], list[str]]:
    """Cancel superseded jobs in the open transaction, or only those ``among`` some ids.

    Their dependents wait for their successors from now on. Returns the cancelled jobs, and the
    gates that may have opened.
    """
    jobs = hand_over_dependents(connection, among)
    if not jobs:
        return [], []
    ids = [job.id for job in jobs]
    names = [f"job {job.successor_id}" if job.successor_id else "a newer job" for job in jobs]
    reasons = [f"{SUPERSEDED_BY}{name}." for name in names]
    causes = {job.id: Cause(EndReason.SUPERSEDED, job.successor_id) for job in jobs}
    cancelled = cancel_jobs(connection, ids, reason=reasons, unneeded=ids, causes=causes)
    return cancelled, [gate for job in jobs for gate in job.gates]


def lock_children(connection: Executor, ids: Iterable[JobId]) -> dict[JobId, Cause]:
    """Lock jobs without waiting. Return those that are to be cancelled with a workflow, and why.

    A *workflow* is a job with steps. ``cancel(children=True)`` also cancels its *children*, which
    are the jobs that it has enqueued.
    """
    # Check only after locking. Otherwise this could miss another enqueue that has just been
    # debounced into the job, and now relies on it.
    workflows = check_children(connection, lock_duplicates(connection, ids))
    return {
        child: Cause(EndReason.WORKFLOW_CANCELLED, workflow_id)
        for child, workflow_id in workflows.items()
    }


def cancel_late_children(connection: Executor, ids: Iterable[JobId]) -> list[CancelledJob]:
    """Apply earlier calls of ``cancel(children=True)`` to jobs, unless they are locked."""
    with open_transaction(connection):
        children = lock_children(connection, ids)
        superseded, _ = cancel_superseded(connection, list(children))
        reasons = [f"Cancelled with its workflow, job {cause.id}." for cause in children.values()]
        cancelled = superseded + cancel_jobs(
            connection, list(children), reason=reasons, causes=children
        )
    if ended := [job.id for job in cancelled if job.status != JobStatus.RUNNING]:
        signals.jobs_cancelled.send_robust(None, job_ids=ended, reason="cancelled")
    return cancelled
