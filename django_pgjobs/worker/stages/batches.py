"""Batches: a member must not start if its batch was cancelled and the cancellation missed it."""

from __future__ import annotations

from ...producer.gates.late_members import cancel_claimed_members
from ...schema.job_meta import BATCH, read_meta_entry
from ...store.gates.cancelled_batches import Member, find_cancelled_members
from .interface import PendingClaim


def cancel_late_members(claim: PendingClaim) -> None:
    """Cancel the members of cancelled batches, without an attempt."""
    members = [
        Member(job.id, batch_id, job.tenant_id)
        for job in claim.jobs
        if job.meta and (batch_id := read_meta_entry(job.meta, BATCH))
    ]
    if late := find_cancelled_members(claim.connection, members):
        claim.drop({member.id for member in late})
        cancel_claimed_members(claim.connection, late)
