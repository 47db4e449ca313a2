"""Statements of the claimer: claim jobs, stage due ones, mark a worker idle."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Any, Final

from .execute import Executor, FenceToken, JobId, WorkerId, fetch_rows, fetch_values, run


@dataclass(slots=True)
class ClaimedJob:
    """A job whose attempt has begun.

    ``payload`` and ``meta`` are JSON text. ``losses`` is the number of processes that have been
    lost with the job in flight, since an attempt last ended in order. ``refused_by`` is the
    circuit breaker because of which it may not begin. ``waited_ms`` is how long it had been due,
    in milliseconds. ``is_capped`` says that its tenant has a cap: when the attempt ends, another
    of the tenant's jobs may begin. ``gates`` are what others may wait for and the end of this
    attempt can open: its limits, its group, and itself. ``breaker`` is its circuit breaker where
    that has keys, and ``is_watched`` says that a success counts there too. ``is_probing_all`` says
    that its outcome also counts for the breaker without the key.
    """

    id: JobId
    job_name: str
    tenant_id: int
    queue_name: str
    priority: int
    claim_order: int
    fence_token: FenceToken
    attempt: int
    max_attempts: int
    claims: int
    payload: str = field(repr=False)
    payload_version: int
    meta: str | None = field(repr=False)
    losses: int = 0
    group_key: str | None = None
    refused_by: str | None = None
    waited_ms: int = 0
    is_capped: bool = False
    gates: Sequence[str] = ()
    breaker: str | None = None
    is_watched: bool = False
    #: Alias of its database, where there are several.
    shard: str | None = None
    is_probing_all: bool = False


@dataclass(frozen=True, slots=True)
class Claim:
    """The jobs of one claim, most urgent first, and what its walk over the tenants saw.

    Attributes:
        jobs: what was claimed.
        last_tenant: the last that took part; the next walk should begin behind it.
        carry: jobs that it may still take; then the next walk should begin with it.
        reach: the sum of the tenants' parts, up to where the next walk should begin.
        mean_weight: of the tenants walked that may start a job; None when there were none.
        sole_tenant: the only tenant with pending jobs, or None.
        is_truncated: there may be more tenants than were walked.
        capped: the tenants among those walked that have a cap.
    """

    jobs: list[ClaimedJob]
    last_tenant: int
    carry: int
    reach: float
    mean_weight: float | None
    sole_tenant: int | None
    is_truncated: bool
    capped: list[int]

    @property
    def has_room(self) -> bool:
        """True when some tenant that was walked may start a job."""
        return self.mean_weight is not None


@dataclass(frozen=True, slots=True)
class OrphanedClaim:
    """An attempt of a claim whose answer got lost."""

    id: JobId
    fence_token: FenceToken


@dataclass(frozen=True, slots=True)
class Staged:
    """Result of staging: rows made pending, and the time until the next is due."""

    staged: int
    next_due: timedelta | None


_JOB_COLUMNS = 17


def tenants_walked(limit: int) -> int:
    """Return the most tenants that a claim of up to ``limit`` jobs scans for.

    A small claim scans for more than it needs, because some tenants cannot take part. A large one
    scans for half as many as its jobs: with two jobs of each tenant it costs less, and as claims
    are large only where jobs are short, the round over all tenants still takes no time.
    """
    return max(16, min(limit, max(50, limit // 2)))


def claim_jobs(
    connection: Executor,
    *,
    queue: str,
    worker_id: WorkerId,
    limit: int,
    lease: timedelta,
    after_tenant: int,
    offset: float,
    default_weight: int,
    carry: int = 0,
    mean_weight: float | None = None,
    first_takes_all: bool = False,
    now: datetime | None = None,
) -> Claim:
    """Start attempts on pending jobs of ``queue``, fairly. See sql/claim/claim_jobs.sql."""
    params = {
        "queue": queue,
        "worker_id": worker_id,
        "limit": limit,
        "walked": tenants_walked(limit),
        "lease": lease,
        "after_tenant": after_tenant,
        "carry": carry,
        "mean_weight": mean_weight or default_weight,
        "offset": offset,
        "default_weight": default_weight,
        "first_takes_all": first_takes_all,
        "now": now,
    }
    jobs, seen = _read(run(connection, "claim/claim_jobs", params, binary=True))
    return _with_caps(Claim(jobs, *seen))


def claim_jobs_of_tenant(
    connection: Executor,
    *,
    queue: str,
    tenant_id: int,
    worker_id: WorkerId,
    limit: int,
    lease: timedelta,
    now: datetime | None = None,
) -> Claim:
    """Start attempts on jobs of one tenant. See sql/claim/claim_jobs_of_tenant.sql."""
    params = {
        "queue": queue,
        "tenant_id": tenant_id,
        "worker_id": worker_id,
        "limit": limit,
        "lease": lease,
        "now": now,
    }
    jobs, (is_alone, is_capped) = _read(
        run(connection, "claim/claim_jobs_of_tenant", params, binary=True)
    )
    claim = Claim(
        jobs=jobs,
        last_tenant=tenant_id,
        carry=0,
        reach=0.0,
        mean_weight=None,
        sole_tenant=tenant_id if is_alone else None,
        is_truncated=not is_alone,
        capped=[tenant_id] if is_capped else [],
    )
    return _with_caps(claim)


def claim_chunk(
    connection: Executor,
    *,
    queue: str,
    tenant_id: int,
    job_name: str,
    meta: str,
    worker_id: WorkerId,
    limit: int,
    reach: int,
    lease: timedelta,
) -> list[ClaimedJob]:
    """Start attempts on more jobs of one kind. See sql/claim/claim_chunk.sql."""
    params = {
        "queue": queue,
        "tenant_id": tenant_id,
        "job_name": job_name,
        "meta": meta,
        "worker_id": worker_id,
        "limit": limit,
        "reach": reach,
        "lease": lease,
    }
    return sorted(fetch_rows(connection, "claim/claim_chunk", params, ClaimedJob), key=_urgency)


def find_orphaned_claims(
    connection: Executor, *, worker_id: WorkerId, fence_tokens: Sequence[FenceToken], limit: int
) -> list[OrphanedClaim]:
    """Return attempts that their worker does not know. See sql/claim/find_orphaned_claims.sql."""
    params = {"worker_id": worker_id, "fence_tokens": list(fence_tokens), "limit": limit}
    return fetch_rows(connection, "claim/find_orphaned_claims", params, OrphanedClaim)


def find_work_left(connection: Executor, queues: list[str] | None) -> bool:
    """Return whether any job could run now. See sql/claim/find_work_left.sql."""
    (is_left,) = fetch_values(connection, "claim/find_work_left", {"queues": queues})
    return bool(is_left)


def list_queues(connection: Executor, *, limit: int) -> list[str]:
    """Return the queues that have pending jobs. See sql/claim/list_queues.sql."""
    return fetch_values(connection, "claim/list_queues", {"limit": limit})


def list_queues_below_caps(connection: Executor, tenant_ids: Collection[int]) -> list[str]:
    """Return where idle workers can start jobs of capped tenants.

    See sql/claim/list_queues_below_caps.sql.
    """
    params = {"tenant_ids": list(tenant_ids)}
    return fetch_values(connection, "claim/list_queues_below_caps", params)


def list_queues_of_others(
    connection: Executor,
    tenant_ids: Collection[int],
    *,
    queues: Sequence[str],
    lost_after: timedelta,
) -> list[str]:
    """Return the queues, served only by other workers, with pending jobs of these tenants.

    See sql/claim/list_queues_of_others.sql.
    """
    params = {"tenant_ids": list(tenant_ids), "queues": list(queues), "lost_after": lost_after}
    return fetch_values(connection, "claim/list_queues_of_others", params)


def wake_idle_workers(connection: Executor, queues: Sequence[str], *, count: int) -> list[str]:
    """Notify idle workers of queues that have work. See sql/claim/wake_idle_workers.sql."""
    params = {"queues": list(queues), "count": count}
    return fetch_values(connection, "claim/wake_idle_workers", params)


def stage_jobs(connection: Executor, *, limit: int, now: datetime | None = None) -> Staged:
    """Make waiting jobs pending whose time has come. See sql/claim/stage_jobs.sql."""
    (staged,) = fetch_rows(connection, "claim/stage_jobs", {"limit": limit, "now": now}, Staged)
    return staged


def _read(rows: Iterable[tuple[Any, ...]]) -> tuple[list[ClaimedJob], tuple[Any, ...]]:
    """Return the jobs of a claim, and what its walk saw."""
    jobs, seen = [], ()
    for row in rows:
        if row[0] is None:
            seen = row[_JOB_COLUMNS:]
        else:
            jobs.append(ClaimedJob(*row[:_JOB_COLUMNS]))
    # RETURNING has no order.
    jobs.sort(key=_urgency)
    return jobs, seen


_urgency: Final = attrgetter("claim_order", "id")


def _with_caps(claim: Claim) -> Claim:
    if capped := set(claim.capped):
        for job in claim.jobs:
            job.is_capped = job.tenant_id in capped
    return claim


def mark_idle(connection: Executor, *, worker_id: WorkerId, queues: Collection[str]) -> bool:
    """Mark a worker idle for ``queues``; return whether producers can wake it.

    See sql/claim/mark_idle.sql.
    """
    params = {"worker_id": worker_id, "queues": sorted(queues)}
    return bool(fetch_values(connection, "claim/mark_idle", params))
