"""Throttle: the successor of a cancelled job gets its ``unique_for`` period when it starts.

A job is a *successor* if it was enqueued while the running job with the same unique key was being
cancelled. It runs only if that job doesn't complete after all. Its *period* is the time for which
its key then keeps duplicates out.
"""

from __future__ import annotations

from ...schema.job_meta import PREDECESSOR, SCHEDULE, read_meta_entry
from ...store.keys.restarts import begin_periods
from .interface import PendingClaim


def begin_successor_periods(claim: PendingClaim) -> None:
    """Record the periods of the successors that start. The run of a schedule has none."""
    periods = {}
    for job in claim.admitted:
        if (
            job.meta
            and read_meta_entry(job.meta, PREDECESSOR)
            and not read_meta_entry(job.meta, SCHEDULE)
        ):
            definition = claim.declared.registry.peek(job.job_name)
            policy = definition.key_policy if definition else None
            if policy and policy.period:
                periods[job.id] = policy.period
    if periods:
        begin_periods(claim.connection, periods)
