"""Idle pools: a pool that gets no jobs doesn't limit the size of the other pools' claims.

Otherwise one declared process job would limit every claim from its queue to the number of
processes. A larger claim may run into a burst for the idle pool, which then keeps only the jobs
that it has room for, and sizes the claims again. See docs/internals/claiming.md.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from ...store.claim import ClaimedJob
from .context import ClaimContext


@dataclass
class IdlePools:
    """Leaves idle pools out of an ordinary claim's size. For the claimer's thread."""

    context: ClaimContext
    #: As of the start of the claim: a pool may stop being idle before the jobs arrive.
    _ignored: set[str] = field(default_factory=set)

    def before_claim(self) -> None:
        """Decide which pools don't size the next claim."""
        context = self.context
        capacity = context.capacity
        # One thread keeps the order across pools, and without prefetch every job needs a slot.
        if context.options.concurrency > 1 and context.settings.prefetch:
            idle = {pool for pool in capacity.used if capacity.loads[pool].is_idle}
            self._ignored = set() if idle == capacity.used else idle
            capacity.idle_pools = self._ignored

    def after_claim(self, jobs: list[ClaimedJob]) -> list[ClaimedJob]:
        """Return the claimed jobs that an idle pool has no room for. Each pool keeps one job."""
        pools = {name: self.context.pool_of(name) for name in {job.job_name for job in jobs}}
        surplus = []
        for pool in set(pools.values()):
            load = self.context.capacity.loads[pool]
            load.note_claim()
            if pool in self._ignored:
                pool_jobs = [job for job in jobs if pools[job.job_name] == pool]
                surplus += _alternate_tenants(pool_jobs)[max(1, load.room) :]
        return surplus


def _alternate_tenants(jobs: list[ClaimedJob]) -> list[ClaimedJob]:
    """Return each tenant's first job, then each one's second, and so on."""
    seen: Counter[int] = Counter()
    positions = {}
    for job in jobs:
        positions[job.id] = seen[job.tenant_id]
        seen[job.tenant_id] += 1
    return sorted(jobs, key=lambda job: positions[job.id])
