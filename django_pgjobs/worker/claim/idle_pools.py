"""Idle pools: a pool that gets no jobs doesn't limit the size of the other pools' claims.

A claim can't choose among the jobs of its queue, so it is normally sized for whichever of the
queue's pools can take the fewest. One declared process job would then limit every claim from its
queue to the number of processes. So pools that have had no job for a while are ignored.

If a claim then brings a burst of jobs for an idle pool, the pool keeps only those that it has room
for, and limits the following claims again. See docs/internals/claiming.md.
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
    #: The pools that were idle when the claim started. One may stop being idle during the claim.
    _ignored: set[str] = field(default_factory=set)

    def before_claim(self) -> None:
        """Decide which pools don't size the next claim."""
        context = self.context
        capacity = context.capacity
        # Ignore no pool in a worker with one thread, which keeps the order of jobs across pools.
        # Nor without prefetching, where every claimed job needs a free slot.
        if context.options.concurrency > 1 and context.settings.prefetch:
            idle = {pool for pool in capacity.used_pools if capacity.loads[pool].is_idle}
            self._ignored = set() if idle == capacity.used_pools else idle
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
                in_fair_order = _alternate_tenants(pool_jobs)
                jobs_to_keep = max(1, load.room)
                surplus += in_fair_order[jobs_to_keep:]
        return surplus


def _alternate_tenants(jobs: list[ClaimedJob]) -> list[ClaimedJob]:
    """Return each tenant's first job, then each one's second, and so on."""
    seen: Counter[int] = Counter()
    positions = {}
    for job in jobs:
        positions[job.id] = seen[job.tenant_id]
        seen[job.tenant_id] += 1
    return sorted(jobs, key=lambda job: positions[job.id])
