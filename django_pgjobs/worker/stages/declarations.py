"""Declarations: apply what a job's code declares, which its producer may not have known.

A process can enqueue a job by name, without its code. The job then has a provisional
``max_attempts``.
"""

from __future__ import annotations

from ...definitions.declarations import apply_declared_single_attempt
from .interface import PendingClaim


def apply(claim: PendingClaim) -> None:
    """Load the jobs' code, and replace a provisional ``max_attempts`` with the declared one."""
    claim.declared.load(claim.connection, {job.job_name for job in claim.jobs})
    for job in claim.jobs:
        if job.meta:
            apply_declared_single_attempt(job, claim.declared.registry.peek(job.job_name))
