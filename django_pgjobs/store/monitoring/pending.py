"""Backlog: the pending jobs of a queue."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

from ..execute import Executor, fetch_rows


@dataclass(frozen=True, slots=True)
class PendingJobs:
    """Pending jobs with the same name, counted up to a bound.

    Attributes:
        oldest_age: how long the oldest of them has been due.
        tenants: the top three tenants by number of these jobs; 0 means no tenant.
        tenant_jobs: how many jobs each of those tenants has.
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
