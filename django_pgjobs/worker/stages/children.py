"""Child jobs: keep the child of a cancelled workflow from starting.

A *child* is a job that a workflow has enqueued. ``cancel(children=True)`` can't see a child whose
transaction hasn't committed yet, so the worker checks each child that it claims.
"""

from __future__ import annotations

from ...producer.gates.unblocking import cancel_late_children
from ...schema.job_meta import WORKFLOWS, read_meta_entry
from ...store.steps.children import check_children
from .interface import PendingClaim


def cancel_missed_children(claim: PendingClaim) -> None:
    """Cancel the children that ``cancel(children=True)`` couldn't see, without an attempt."""
    children = [job.id for job in claim.jobs if job.meta and read_meta_entry(job.meta, WORKFLOWS)]
    if children and (missed := check_children(claim.connection, children)):
        claim.drop(missed)
        cancel_late_children(claim.connection, missed)
