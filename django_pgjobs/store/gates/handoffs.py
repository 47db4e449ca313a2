"""The transaction of a handoff: record successes, then unblock, claim and admit the next jobs.

These are the ordinary statements, sent together. See worker/finish/handoffs.py.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

import psycopg

from ...schema.gate_names import GROUP, JOB, LIMIT
from ..claim.claiming import SITE_SHARE, ClaimedJob, claim_jobs_of_tenant_call, read_tenant_claim
from ..execute import Call, WorkerId, run_together
from ..job_rows import RateLimitPayment
from .admission import lock_gates_call, take_permits_call, take_turns_call
from .dependencies import ResolvedJob, resolve_dependents_call
from .unblocking import UnblockedLimit, unblock_groups_call, unblock_limits_calls

#: The longest wait for a lock. It is short, because it delays other jobs' outcomes.
_LOCK_TIMEOUT: Final = "100ms"


@dataclass(frozen=True, slots=True)
class Handoff:
    """What a handoff has committed.

    Attributes:
        completed: The rows of the statement that has recorded the successes.
        claimed: The next jobs. Their ``handed`` says at which gates they are admitted.
        queues: How many jobs it has unblocked in each queue, including the claimed ones.
        limits: The state of the limits after their unblocking.
        next_parents: The gates to which dependents have moved, because they have other parents.
    """

    completed: list[tuple[Any, ...]]
    claimed: list[ClaimedJob]
    queues: Counter[str]
    limits: list[UnblockedLimit]
    next_parents: set[str]


def hand_off(
    connection: psycopg.Connection[Any],
    completion: Call,
    ended: Sequence[ClaimedJob],
    *,
    worker_id: WorkerId,
    limit: int,
    lease: timedelta,
) -> Handoff:
    """Complete the ``ended`` jobs, and claim up to ``limit`` jobs from the queue of the first."""
    gates = {gate: job.tenant_id for job in ended for gate in job.gates}
    groups = [gate for gate in gates if gate.startswith(GROUP)]
    limits = {gate: tenant for gate, tenant in gates.items() if gate.startswith(LIMIT)}
    parents = [f"{JOB}{job.id}" for job in ended if not job.gates]
    # Only the code knows a job's limits, so expect those of an ended job with the same name.
    sole_gates = {(job.gates[0], job.job_name) for job in ended if len(job.gates) == 1}
    claim = claim_jobs_of_tenant_call(
        queue=ended[0].queue_name,
        tenant_id=ended[0].tenant_id,
        worker_id=worker_id,
        limit=limit,
        lease=lease,
        # If several tenants are waiting, it takes a fair claim to choose among them.
        only_alone=True,
    )
    lock_lines, unblock_limits = unblock_limits_calls(limits, SITE_SHARE)
    # The gates' locks come before those of any row, as in admission.
    calls = {
        "gate locks": lock_gates_call(gates, _LOCK_TIMEOUT),
        "line locks": limits and lock_lines,
        "completed": completion,
        "groups": groups and unblock_groups_call(groups),
        "limits": limits and unblock_limits,
        "dependents": parents and resolve_dependents_call(parents),
        "claimed": claim,
        "turns": groups and take_turns_call([], groups),
        "permits": limits and take_permits_call([], sole_gates),
        "end": end_handoff_call(),
    }
    needed = {part: call for part, call in calls.items() if isinstance(call, tuple)}
    rows = dict(zip(needed, run_together(connection, *needed.values()), strict=True))

    claimed = read_tenant_claim(rows["claimed"]).jobs
    _note_admissions(claimed, rows.get("turns", []), rows.get("permits", []))
    unblocked_limits = [UnblockedLimit(*row) for row in rows.get("limits", [])]
    dependents = [ResolvedJob(*row) for row in rows.get("dependents", [])]
    queues = Counter(queue for (queue,) in rows.get("groups", []))
    queues.update(queue for line in unblocked_limits for queue in line.queues)
    queues.update(job.queue_name for job in dependents if job.queue_name is not None)
    next_parents = {job.gate for job in dependents if job.gate is not None}
    return Handoff(rows["completed"], claimed, queues, unblocked_limits, next_parents)


def end_handoff_call() -> Call:
    """Return the statement that makes the commit durable."""
    return "gates/end_handoff", {}


def _note_admissions(
    claimed: list[ClaimedJob], turns: list[tuple[Any, ...]], permits: list[tuple[Any, ...]]
) -> None:
    """Note on the jobs what they have got. For a refused job, admission asks again."""
    jobs = {job.id: job for job in claimed}
    for job_id, gate, is_admitted in turns:
        if is_admitted:
            jobs[job_id].handed = [(gate, 1)]
    for job_id, gate, cost, _, is_admitted, paid_at, uses in permits:
        job = jobs[job_id]
        if is_admitted:
            job.handed = [*job.handed, (gate, cost)]
        if paid_at is not None:
            job.payments = [*job.payments, RateLimitPayment(gate, paid_at, uses)]
    for job in claimed:
        job.gates = [gate for gate, _ in job.handed]
