"""Leave slow jobs to other workers if a claim that was sized for fast ones took too many."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from ...definitions.registry import Registry
from ...store.claim import ClaimedJob
from ...store.enqueue import wake_workers
from ...store.execute import Executor
from ..capacity import PREFETCH_SECONDS, Load


@dataclass(frozen=True, slots=True, kw_only=True)
class SlowJobs:
    """Finds the part of a claim that would wait too long here. For the claimer's thread."""

    registry: Registry
    loads: Mapping[str, Load]
    pool_of: Callable[[str], str]
    listen: bool

    def find_surplus(self, jobs: Sequence[ClaimedJob]) -> Sequence[ClaimedJob]:
        """Return the jobs from the first slow one whose pool is booked, so that order is kept.

        The first job always stays: it may be for the spare thread, and every claim makes progress.
        """
        pools = {name: self.pool_of(name) for name in {job.job_name for job in jobs}}
        times = {name: self.loads[pool].forecast.seconds_of(name) for name, pool in pools.items()}
        if not (slow := {name for name in times if times[name] >= PREFETCH_SECONDS}):
            return ()
        staying = set(filter(self._must_stay, pools))
        last = max((n for n, job in enumerate(jobs) if job.job_name in staying), default=0)
        added = defaultdict[str, float](float)
        for index, job in enumerate(jobs):
            pool = pools[job.job_name]
            if index > last and job.job_name in slow and self.loads[pool].is_booked(added[pool]):
                return jobs[index:]
            added[pool] += times[job.job_name]
        return ()

    def _must_stay(self, name: str) -> bool:
        # A rate limit has already counted its job, and the jobs of a chunk share one slot.
        definition = self.registry.peek(name)
        return definition is not None and bool(definition.limits or definition.chunk)

    def announce(self, connection: Executor, jobs: Sequence[ClaimedJob]) -> None:
        """Wake idle workers for jobs of one queue that are pending again."""
        if self.listen:
            wake_workers(connection, queue=jobs[0].queue_name, count=len(jobs))
