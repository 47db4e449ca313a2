"""Child jobs: a child must not start if its workflow's cancellation has missed it."""

from __future__ import annotations

from ...producer.gates.unblocking import cancel_late_children
from ...schema.job_meta import WORKFLOWS, read_entry
from ...store.children import check_children
from .claim import PendingClaim


def cancel_orphans(claim: PendingClaim) -> None:
    """Cancel the children that ``cancel(children=True)`` couldn't see, without an attempt."""
    children = [job.id for job in claim.jobs if job.meta and read_entry(job.meta, WORKFLOWS)]
    if children and (orphans := check_children(claim.connection, children)):
        claim.drop(orphans)
        cancel_late_children(claim.connection, orphans)
