"""The site's share: keep jobs without a tenant from waiting while many tenants take turns.

Jobs without a tenant, such as a password reset email, are the *site's*, and have tenant ID 0. A
*crowd* is more waiting tenants than a small claim sees at once. As an ordinary tenant, the site
would get only one turn in each round through the crowd. So it gets extra turns, in proportion to
the jobs that the crowd has got.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from math import ceil
from time import monotonic
from typing import Final

from ...store.claim.by_name import NextJob, list_next_jobs
from ...store.claim.claiming import SITE_SHARE, ClaimedJob, claim_jobs_of_tenant
from ..attempts import count_slots
from .context import ClaimContext
from .queue_order import EMPTY_FOR
from .tenant_walk import TenantWalk

#: The largest fraction of a pool that the share may fill. Long jobs would otherwise fill it all.
_MAX_POOL_FRACTION: Final = 0.25


@dataclass
class SiteShare:
    """Claims the jobs of tenant 0 out of turn. For the claimer's thread."""

    context: ClaimContext

    def claim(self, queue: str, walk: TenantWalk, limit: int) -> list[ClaimedJob]:
        """Claim ``SITE_SHARE`` site jobs for each job of the crowd since the site's last turn."""
        context = self.context
        jobs_due = int(walk.jobs_since_site_turn * SITE_SHARE)
        if not jobs_due or monotonic() < walk.site_empty_until:
            return []
        walk.jobs_since_site_turn = 0
        if self._holds_enough(queue, context.pool_of(walk.last_crowd_job_name)):
            return []
        jobs = claim_jobs_of_tenant(
            context.session.connection,
            queue=queue,
            tenant_id=0,
            worker_id=context.worker_id,
            limit=min(jobs_due, limit),
            lease=context.settings.lease_duration,
        ).jobs
        if not jobs:
            walk.site_empty_until = monotonic() + context.stretch_for_latency(EMPTY_FOR)
        return jobs

    def _holds_enough(self, queue: str, pool: str) -> bool:
        """Return whether the site's jobs from ``queue`` hold all they may of ``pool``."""
        capacity = self.context.capacity
        site_attempts = [
            attempt
            for attempt in self.context.all_attempts()
            if attempt.job.tenant_id == 0 and attempt.job.queue_name == queue
        ]
        # Count only the pool that the crowd uses. Otherwise the site's nightly command, which runs
        # in a process, would use up its share of the threads.
        load = capacity.loads[pool]
        slots = count_slots((attempt for attempt in site_attempts if attempt.pool == pool), load)
        return slots >= ceil(load.size * _MAX_POOL_FRACTION)


def add_site_jobs(context: ClaimContext, crowd: list[NextJob]) -> list[NextJob]:
    """Add the site's next jobs to a queue's list of next jobs, weighted with the site's share."""
    others = [job for job in crowd if job.tenant_id != 0]
    weight = SITE_SHARE * sum({job.tenant_id: job.weight for job in others}.values())
    next_jobs = list_next_jobs(
        context.session.connection,
        {crowd[0].queue: -1},
        walked=1,
        default_weight=context.settings.default_quota_weight,
    )
    site_jobs = [
        replace(job, weight=max(job.weight, weight)) for job in next_jobs if job.tenant_id == 0
    ]
    return others + site_jobs
