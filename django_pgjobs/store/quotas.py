"""Quotas of producers: how many jobs they may enqueue in a minute, and have pending."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta

from .connections.arrays import bigints
from .enqueue import NewJob
from .execute import Executor, fetch_rows, fetch_values


@dataclass(frozen=True, slots=True)
class UsedQuota:
    """A quota that refuses some jobs.

    Attributes:
        tenant_id: whose jobs it bounds; None for those of all tenants.
        queue_name: of the queue; empty for all queues.
        most: its number.
        exceeded: which of its numbers: rate, pending or backlog.
        retry_after: when there may be room; None if there never is for so many jobs at once.
    """

    quota_id: int
    tenant_id: int | None
    queue_name: str
    most: int
    exceeded: str
    retry_after: timedelta | None


def admit_jobs(connection: Executor, jobs: Iterable[NewJob]) -> list[UsedQuota]:
    """Count new jobs, or return the quotas that refuse them. See sql/quotas/admit_jobs.sql."""
    kinds = Counter((job.tenant_id, job.queue, job.priority) for job in jobs)
    params = {
        "tenant_ids": bigints(tenant_id for tenant_id, _, _ in kinds),
        "queues": [queue for _, queue, _ in kinds],
        "priorities": [priority for _, _, priority in kinds],
        "jobs": list(kinds.values()),
    }
    return fetch_rows(connection, "quotas/admit_jobs", params, UsedQuota)


def count_pending_jobs(connection: Executor, *, limit: int) -> list[int]:
    """Count the jobs of quotas that bound them. See sql/quotas/count_pending_jobs.sql."""
    return fetch_values(connection, "quotas/count_pending_jobs", {"limit": limit})


def count_backlogs(connection: Executor) -> list[int]:
    """Count the backlogs of quotas that bound them. See sql/quotas/count_backlogs.sql."""
    return fetch_values(connection, "quotas/count_backlogs", {})


def prune_counts(connection: Executor, *, limit: int) -> int:
    """Forget counts of enqueues that are over. See sql/quotas/prune_counts.sql."""
    return len(fetch_values(connection, "quotas/prune_counts", {"limit": limit}))
