"""The statements with which a saturated worker finds and claims jobs by name.

A worker is *saturated* when its pools have no room for an ordinary claim. It may still have room
for jobs with certain names. So it lists the next pending job of each name, and then claims only
the names that it can run.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from datetime import timedelta

from ..execute import Executor, WorkerId, fetch_rows
from ..job_rows import ClaimedJob


@dataclass(frozen=True, slots=True)
class NextJob:
    """The first pending job of a queue, tenant and name.

    Attributes:
        weight: the tenant's fair-share weight.
        room: how many more jobs the tenant's concurrency cap allows; None without a cap.
    """

    queue: str
    tenant_id: int
    job_name: str
    claim_order: int
    priority: int
    weight: float
    room: int | None


@dataclass(frozen=True, slots=True)
class Pick:
    """What to claim for a tenant: up to ``jobs`` with these names, none below ``priority``."""

    tenant_id: int
    names: list[str]
    jobs: int
    priority: int | None = None


def list_next_jobs(
    connection: Executor, after_tenants: Mapping[str, int], *, walked: int, default_weight: int
) -> list[NextJob]:
    """Return the first pending job of each name, for some tenants of each queue.

    Args:
        after_tenants: maps each queue to the id of the tenant after which its listing starts.
        walked: the most tenants to visit in each queue.
        default_weight: the weight of a tenant that has no settings.
    """
    if not after_tenants:
        return []
    params = {
        "queues": list(after_tenants),
        "after_tenants": list(after_tenants.values()),
        "walked": walked,
        "default_weight": default_weight,
    }
    return fetch_rows(connection, "claim/list_next_jobs", params, NextJob)


def claim_jobs_by_name(
    connection: Executor,
    *,
    queue: str,
    picks: Iterable[Pick],
    worker_id: WorkerId,
    lease: timedelta,
) -> list[ClaimedJob]:
    """Claim the jobs that ``picks`` describe, and return them, most urgent first."""
    params = {
        "queue": queue,
        "picks": json.dumps([asdict(pick) for pick in picks]),
        "worker_id": worker_id,
        "lease": lease,
    }
    jobs = fetch_rows(connection, "claim/claim_jobs_by_name", params, ClaimedJob)
    return sorted(jobs, key=lambda job: (job.claim_order, job.id))
