"""Hooks: a job waits for the ``on_failure`` hook of an earlier job that had its key.

Otherwise the hook could run after the new job, and undo its work. It can't be dropped instead, as
after a redrive, because it may release what the first enqueue has reserved. The hook of a
schedule's dead or expired run delays nothing: an alert that is stuck must not stop the schedule.
"""

from __future__ import annotations

from ...producer.gates.dependents import mark_parents
from ...schema.gate_names import JOB
from ...store.claim.claiming import ClaimedJob
from ...store.gates.hooks import find_awaited_hooks
from .interface import PendingClaim


def wait_for_hooks(claim: PendingClaim) -> None:
    """Block each such job at the gate of the hook, like a dependent."""
    candidates = {job.id: job for job in claim.jobs if job.has_key and _may_wait(claim, job)}
    if not candidates:
        return
    hooks = find_awaited_hooks(claim.connection, candidates)
    gates = {job_id: f"{JOB}{hook_id}" for job_id, hook_id in hooks.items()}
    mark_parents(claim.connection, gates.values())
    for job_id, gate in gates.items():
        claim.refuse(candidates[job_id], gate)


def _may_wait(claim: PendingClaim, job: ClaimedJob) -> bool:
    if job.claims > 1 or job.refused_by:
        return False
    definition = claim.declared.registry.peek(job.job_name)
    return bool(definition and definition.on_failure and not definition.is_foreign)
