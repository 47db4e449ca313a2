"""The claimer's statements: claim jobs, stage due jobs, and mark a worker idle.

A claim shares its jobs among the tenants of a queue. It *walks* over the tenants that have pending
jobs, in order of id, and gives each a *share* of the claim in proportion to its weight. The next
claim continues the walk where this one ended. See docs/internals/claiming.md.

To *stage* a job is to make it pending once it is due. An idle worker *marks* itself in its row of
``job_workers``, which asks producers to wake it with a NOTIFY.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Any, Final

from ..execute import (
    Call,
    Executor,
    FenceToken,
    JobId,
    WorkerId,
    fetch_row,
    fetch_rows,
    fetch_value,
    fetch_values,
    run,
)
from ..job_rows import ClaimedJob as ClaimedJob  # noqa: PLC0414

#: How many tenants a small claim scans. More waiting tenants than this are called a crowd.
CROWD: Final = 16

#: How many jobs without a tenant start for each job of a crowd.
SITE_SHARE: Final = 1 / 8


@dataclass(frozen=True, slots=True)
class Claim:
    """The jobs of one claim, most urgent first, and what its walk over the tenants found.

    Attributes:
        last_tenant: The last tenant that took part. The next walk starts after it.
        carry: The jobs that are left of that tenant's share. If there are any, the next walk
            starts with it instead.
        reach: The sum of the shares, in jobs, of the tenants up to where the next walk starts.
        mean_weight: The mean weight of the walked tenants that may start a job, if there are any.
        sole_tenant: The only tenant with pending jobs, or None.
        is_truncated: There may be more tenants than were walked.
        capped: The walked tenants that have a cap.
        is_drained: The claim is known to have left no pending job in its queue.
        next_due: If drained, the time until the first waiting job of any queue is due, or None.
    """

    jobs: list[ClaimedJob]
    last_tenant: int
    carry: int
    reach: float
    mean_weight: float | None
    sole_tenant: int | None
    is_truncated: bool
    capped: list[int]
    is_drained: bool = False
    next_due: timedelta | None = None

    @property
    def has_room(self) -> bool:
        """Whether any walked tenant may start a job. ``mean_weight`` is taken over only those."""
        return self.mean_weight is not None


@dataclass(frozen=True, slots=True)
class OrphanedClaim:
    """An attempt whose claim was committed, but whose response never reached the worker."""

    id: JobId
    fence_token: FenceToken


@dataclass(frozen=True, slots=True)
class Staged:
    """How many jobs were made pending, and the time until the next one is due."""

    staged: int
    next_due: timedelta | None


@dataclass(frozen=True, slots=True)
class LimitedJobs:
    """The jobs that a limit blocks.

    Attributes:
        opens_in: The time until its rate has room for some of them. None if they wait for its
            concurrency, or if it is exhausted or set to 0.
    """

    name: str
    jobs: int
    opens_in: timedelta | None


def tenants_walked(limit: int) -> int:
    """Return the maximum number of tenants that a claim of up to ``limit`` jobs scans.

    A small claim scans more tenants than it needs, because some cannot take part. A large claim
    scans half as many tenants as jobs, because two jobs per tenant are cheaper to claim. Claims
    are only large when jobs are short, so a round over all tenants is still quick.
    """
    return max(CROWD, min(limit, max(50, limit // 2)))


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
    slot_use: str | None = None,
    first_takes_all: bool = False,
    now: datetime | None = None,
) -> Claim:
    """Claim up to ``limit`` pending jobs of ``queue``, shared fairly among its tenants.

    Args:
        after_tenant: the walk starts after this tenant. This, ``carry`` and ``mean_weight`` come
            from earlier claims: see ``Claim``.
        offset: where the rounding of shares starts, from 0 to 1. Varying it makes them even out.
        default_weight: the weight of a tenant that has no settings.
        slot_use: JSON with the pool and chunk size of each job name that doesn't take one thread.
        first_takes_all: the first tenant may take the whole claim, whatever the weights.
        now: only tests pass it, in place of the server's clock.
    """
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
        "slot_use": slot_use,
        "first_takes_all": first_takes_all,
        "now": now,
    }
    jobs, summary = _split_claim_rows(run(connection, "claim/claim_jobs", params, binary=True))
    claim = Claim(jobs, *summary)
    mark_capped_jobs(jobs, set(claim.capped))
    return claim


def claim_jobs_of_tenant(connection: Executor, **arguments: Any) -> Claim:
    """Make the claim of ``claim_jobs_of_tenant_call``."""
    return read_tenant_claim(run(connection, *claim_jobs_of_tenant_call(**arguments), binary=True))


def claim_jobs_of_tenant_call(
    *,
    queue: str,
    tenant_id: int,
    worker_id: WorkerId,
    limit: int,
    lease: timedelta,
    only_alone: bool = False,
    now: datetime | None = None,
) -> Call:
    """Return a claim of up to ``limit`` jobs of one tenant, without a walk over the others.

    The tenant is usually the only one that had work at the previous claim. With ``only_alone``,
    nothing is claimed if another tenant has pending jobs too.
    """
    return "claim/claim_jobs_of_tenant", {
        "queue": queue,
        "tenant_id": tenant_id,
        "only_alone": only_alone,
        "worker_id": worker_id,
        "limit": limit,
        "lease": lease,
        "now": now,
    }


def read_tenant_claim(rows: Iterable[tuple[Any, ...]]) -> Claim:
    """Return the claim that claim_jobs_of_tenant has made, maybe for another sole tenant."""
    jobs, summary = _split_claim_rows(rows)
    served_tenant, is_alone, is_capped, is_drained, next_due = summary
    return Claim(
        jobs=mark_capped_jobs(jobs, [served_tenant] if is_capped else []),
        last_tenant=served_tenant,
        carry=0,
        reach=0.0,
        mean_weight=None,
        sole_tenant=served_tenant if is_alone else None,
        is_truncated=not is_alone,
        capped=[served_tenant] if is_capped else [],
        is_drained=is_drained,
        next_due=next_due,
    )


def claim_chunk(
    connection: Executor,
    *,
    queue: str,
    tenant_id: int,
    job_name: str,
    meta: str,
    part: str | None = None,
    worker_id: WorkerId,
    limit: int,
    reach: int,
    lease: timedelta,
) -> list[ClaimedJob]:
    """Claim more jobs that can share one handler call with a job that is already claimed."""
    params = {
        "queue": queue,
        "tenant_id": tenant_id,
        "job_name": job_name,
        # The jobs must match the claimed job's data and locale (``meta``). If a failed chunk was
        # split to find its bad job, they must also be in the same ``part`` of it.
        "meta": meta,
        "part": part,
        "worker_id": worker_id,
        "limit": limit,
        # How many of the tenant's pending jobs to scan. This is unrelated to ``Claim.reach``.
        "reach": reach,
        "lease": lease,
    }
    return sorted(
        fetch_rows(connection, "claim/claim_chunk", params, ClaimedJob), key=_most_urgent_first
    )


def check_samples(connection: Executor, ids: Collection[JobId]) -> list[str]:
    """Return the verdict on each sample job of a failed chunk: untried, failed or passed."""
    # Samples are a few of its jobs that run alone first, to tell one bad job from a failure that
    # affects them all.
    return fetch_values(connection, "claim/check_samples", {"ids": list(ids)})


def find_orphaned_claims(
    connection: Executor, *, worker_id: WorkerId, fence_tokens: Sequence[FenceToken], limit: int
) -> list[OrphanedClaim]:
    """Return a worker's running attempts, except for those in ``fence_tokens``, which it knows."""
    params = {"worker_id": worker_id, "fence_tokens": list(fence_tokens), "limit": limit}
    return fetch_rows(connection, "claim/find_orphaned_claims", params, OrphanedClaim)


def find_work_left(connection: Executor, queues: list[str] | None) -> bool:
    """Return whether any job of these queues, or with None of any queue, could run now."""
    return bool(fetch_value(connection, "claim/find_work_left", {"queues": queues}))


def count_limited_jobs(connection: Executor, queues: list[str] | None) -> list[LimitedJobs]:
    """Return how many jobs of these queues each limit blocks."""
    return fetch_rows(connection, "claim/count_limited_jobs", {"queues": queues}, LimitedJobs)


def list_queues(connection: Executor, *, limit: int | None = None) -> list[str]:
    """Return the queues that have pending jobs."""
    return fetch_values(connection, "claim/list_queues", {"limit": limit})


def read_next_priorities(connection: Executor, queues: list[str]) -> dict[str, int]:
    """Return the priority of each queue's next job."""
    params = {"queues": queues, "walked": tenants_walked(1)}
    return dict(run(connection, "claim/read_next_priorities", params))


def poll_queues(
    connection: Executor, *, limit: int | None
) -> tuple[list[str], list[str], timedelta | None]:
    """Return the queues with pending jobs, the unpaused ones, and the time until a job is due."""
    return run(connection, "claim/poll_queues", {"limit": limit})[0]


def list_queues_below_caps(connection: Executor, tenant_ids: Collection[int]) -> list[str]:
    """Return the queues in which an idle worker could start a job of these capped tenants."""
    params = {"tenant_ids": list(tenant_ids)}
    return fetch_values(connection, "claim/list_queues_below_caps", params)


def list_queues_of_others(
    connection: Executor,
    tenant_ids: Collection[int],
    *,
    queues: Sequence[str],
    lost_after: timedelta,
) -> list[str]:
    """Return the queues, served only by other workers, where these tenants have pending jobs.

    ``queues`` are those of the calling worker. A worker without a heartbeat for ``lost_after``
    doesn't count.
    """
    params = {"tenant_ids": list(tenant_ids), "queues": list(queues), "lost_after": lost_after}
    return fetch_values(connection, "claim/list_queues_of_others", params)


def wake_idle_workers(connection: Executor, queues: Sequence[str], *, count: int) -> list[str]:
    """Notify up to ``count`` idle workers of each queue with work. Return their channels."""
    params = {"queues": list(queues), "count": count}
    return fetch_values(connection, "claim/wake_idle_workers", params)


def stage_jobs(connection: Executor, *, limit: int, now: datetime | None = None) -> Staged:
    """Move due jobs from waiting to pending."""
    return fetch_row(connection, "claim/stage_jobs", {"limit": limit, "now": now}, Staged)


def _split_claim_rows(rows: Iterable[tuple[Any, ...]]) -> tuple[list[ClaimedJob], tuple[Any, ...]]:
    """Split a claim's rows into its jobs and the summary of its walk.

    The statement returns a row for each job, plus one with a null id. The summary is in that row,
    in the columns that follow those of a job.
    """
    jobs = []
    summary: tuple[Any, ...] = ()
    # The positional fields of ClaimedJob are the columns of a job.
    width = len(ClaimedJob.__match_args__)
    for row in rows:
        if row[0] is None:
            summary = row[width:]
        else:
            jobs.append(ClaimedJob(*row[:width]))
    # RETURNING has no order.
    jobs.sort(key=_most_urgent_first)
    return jobs, summary


_most_urgent_first: Final = attrgetter("claim_order", "id")


def mark_capped_jobs(jobs: list[ClaimedJob], capped: Collection[int]) -> list[ClaimedJob]:
    """Set ``is_capped`` on the jobs of the ``capped`` tenants, and return all the jobs."""
    if capped:
        for job in jobs:
            job.is_capped = job.tenant_id in capped
    return jobs


def mark_idle(connection: Executor, *, worker_id: WorkerId, queues: Collection[str]) -> bool:
    """Mark a worker idle for ``queues``. Return whether producers can now wake it."""
    params = {"worker_id": worker_id, "queues": sorted(queues)}
    return bool(fetch_values(connection, "claim/mark_idle", params))
