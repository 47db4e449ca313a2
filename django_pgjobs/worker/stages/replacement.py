"""Replacement: a job that a newer one has superseded must not start."""

from __future__ import annotations

from ...schema.gate_names import SUPERSEDED
from ...schema.job_meta import KEY_GATE, read_meta_entry
from ...store.keys.replacement import find_superseded
from .interface import PendingClaim


def refuse_superseded(claim: PendingClaim) -> None:
    """Refuse the superseded jobs. Only a retry or a job that shares its key can be one."""
    candidates = {
        job.id: job
        for job in claim.jobs
        if job.claims > 1 or (job.meta and read_meta_entry(job.meta, KEY_GATE))
    }
    if candidates:
        for job_id in find_superseded(claim.connection, candidates):
            claim.refuse(candidates[job_id], SUPERSEDED)
