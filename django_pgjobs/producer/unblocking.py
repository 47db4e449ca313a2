"""Unblocking: make blocked jobs pending when their limit, group or dependencies let them start.

An unblocked job is claimed like any other and its gates are checked again. So any process may do
this at any time, and may die halfway: the maintenance process rechecks the gates that changed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from .. import signals
from ..gate_names import BATCH, GROUP, JOB, LIMIT, SUPERSEDED
from ..store.administer import cancel_jobs
from ..store.execute import Executor, open_transaction
from ..store.gates.admission import UnblockedLimit, unblock_groups, unblock_limits
from ..store.keys import hand_over_dependents
from .dependents import unblock_dependents

#: The most gates to check in one call.
GATES_AT_MOST: Final = 500


@dataclass(frozen=True, slots=True)
class Unblocked:
    """How many jobs became pending in each queue, and the current state of the limits checked."""

    queues: Counter[str]
    limits: list[UnblockedLimit]


def unblock_waiting(connection: Executor, gates: Mapping[str, int]) -> Unblocked:
    """Unblock the jobs that may start now. ``gates`` maps each gate to its last served tenant."""
    if SUPERSEDED in gates:
        gates = {**dict.fromkeys(_cancel_superseded(connection), 0), **gates}
    limits = {gate: tenant for gate, tenant in gates.items() if gate.startswith(LIMIT)}
    groups = [gate for gate in gates if gate.startswith(GROUP)]
    parents = [gate for gate in gates if gate.startswith((JOB, BATCH))]
    opened = unblock_limits(connection, limits) if limits else []
    queues = Counter(queue for limit in opened for queue in limit.queues)
    if groups:
        queues.update(unblock_groups(connection, groups))
    if parents:
        queues.update(unblock_dependents(connection, parents))
    return Unblocked(queues, opened)


def _cancel_superseded(connection: Executor) -> list[str]:
    """Cancel superseded jobs, which is no failure. Return the gates that they held up."""
    with open_transaction(connection):
        jobs = hand_over_dependents(connection)
        if not jobs:
            return []
        ids = [job.id for job in jobs]
        names = [f"job {job.successor_id}" if job.successor_id else "a newer job" for job in jobs]
        cancel_jobs(
            connection, ids, reason=[f"Superseded by {name}." for name in names], unneeded=ids
        )
    signals.jobs_cancelled.send_robust(None, job_ids=ids, reason="superseded")
    return [gate for job in jobs for gate in job.gates]
