"""Backlog: the pending jobs of a queue."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

from ..execute import Executor, fetch_rows


@dataclass(frozen=True, slots=True)
class PendingJobs:
    """Pending jobs of one name.

    Attributes:
        job_name: of them.
        jobs: how many; a bounded count.
        oldest_age: since the first of them was due.
        tenants: that have most of them, three at most; 0 stands for none.
        tenant_jobs: how many each of these has.
    """

    job_name: str
    jobs: int
    oldest_age: timedelta
    tenants: list[int]
    tenant_jobs: list[int]


def read_pending(connection: Executor, queue: str, *, most: int) -> list[PendingJobs]:
    """Return the pending jobs of a queue by name. See sql/observe/read_pending.sql."""
    return fetch_rows(
        connection, "observe/read_pending", {"queue": queue, "most": most}, PendingJobs
    )
