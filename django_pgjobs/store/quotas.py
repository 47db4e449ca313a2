"""Enqueue quotas: how many jobs producers may enqueue per minute, and may have pending."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal

from .connections.placeholders import bigints
from .enqueue import NewJob
from .execute import Executor, fetch_rows, fetch_value, fetch_values

#: What a role can learn about quotas. See the statement ``inspect_quota_tables``.
TableState = Literal["empty", "denied", "hidden", "readable"]


@dataclass(frozen=True, slots=True)
class ExceededQuota:
    """A quota that new jobs would exceed.

    Attributes:
        tenant_id: the tenant that it applies to; None for all tenants.
        queue_name: the queue that it applies to; empty for all queues.
        most: the maximum that would be exceeded.
        exceeded: which maximum that is: rate, pending or backlog.
        retry_after: when to try again; None if this many jobs at once can never fit.
    """

    quota_id: int
    tenant_id: int | None
    queue_name: str
    most: int
    exceeded: str
    retry_after: timedelta | None


def admit_jobs(connection: Executor, jobs: Iterable[NewJob]) -> list[ExceededQuota]:
    """Count new jobs against their quotas. If they exceed any, return those and count nothing."""
    kinds = Counter((job.tenant_id, job.queue, job.priority) for job in jobs)
    params = {
        "tenant_ids": bigints(tenant_id for tenant_id, _, _ in kinds),
        "queues": [queue for _, queue, _ in kinds],
        "priorities": [priority for _, _, priority in kinds],
        "jobs": list(kinds.values()),
    }
    return fetch_rows(connection, "quotas/admit_jobs", params, ExceededQuota)


def inspect_quota_tables(connection: Executor) -> TableState:
    """Return what this role can learn about quotas. No schema or privilege makes this fail."""
    state: TableState = fetch_value(connection, "quotas/inspect_quota_tables", {})
    return state


def has_quotas(connection: Executor) -> bool:
    """Return whether this role sees any quota."""
    return bool(fetch_value(connection, "quotas/has_quotas", {}))


def count_pending_jobs(connection: Executor, *, limit: int) -> list[int]:
    """Refresh the pending counts of quotas."""
    return fetch_values(connection, "quotas/count_pending_jobs", {"limit": limit})


def count_backlogs(connection: Executor) -> list[int]:
    """Refresh the backlog counts of quotas."""
    return fetch_values(connection, "quotas/count_backlogs", {})


def prune_counts(connection: Executor, *, limit: int) -> int:
    """Delete expired enqueue counts."""
    return len(fetch_values(connection, "quotas/prune_counts", {"limit": limit}))
