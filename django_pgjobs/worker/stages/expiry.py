"""Expiry: a retry that is too late must not start."""

from __future__ import annotations

from ... import signals
from ...store.finish.expiry import expire_retries, find_late_retries
from .interface import PendingClaim


def cancel_late_retries(claim: PendingClaim) -> None:
    """Cancel the retries that have expired since maintenance looked, without an attempt."""
    retries = [job.id for job in claim.jobs if job.claims > 1]
    if late := find_late_retries(claim.connection, retries):
        claim.drop(late)
        if expired := expire_retries(claim.connection, limit=len(late)):
            signals.jobs_cancelled.send_robust(None, job_ids=expired, reason="expired")
