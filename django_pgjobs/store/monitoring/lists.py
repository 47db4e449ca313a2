"""Statements of the lists in the admin: workers, tenants, runs of schedules, limits, batches."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from ..execute import Executor, JobId, fetch_rows, run
from ..maintenance.partitions import CLOCK_SKEW
from .queues import TARGET


@dataclass(frozen=True, slots=True)
class WorkerRow:
    """A worker and the jobs that it has.

    Attributes:
        memory_bytes: resident, of its own process.
        is_draining: an operator wants it to claim nothing more.
        is_silent: it has missed several heartbeats.
        running: number of its jobs.
        job_names: of its jobs, the most frequent first.
        job_counts: how many it has of each.
        longest_id: of the job that has run longest.
        longest_name: of that job.
        longest_since: when that began.
        leases_end: of the last one; the jobs of a dead worker run again by then.
    """

    worker_id: str
    hostname: str
    pid: int
    queues: Sequence[str]
    concurrency: int
    release: str
    memory_bytes: int
    is_draining: bool
    started_at: datetime
    heartbeat_at: datetime
    is_silent: bool
    running: int
    job_names: Sequence[str]
    job_counts: Sequence[int]
    longest_id: JobId | None
    longest_name: str | None
    longest_since: datetime | None
    leases_end: datetime | None

    @property
    def name(self) -> str:
        """Host and process id, by which people know it."""
        return f"{self.hostname}:{self.pid}"

    @property
    def load(self) -> float:
        """How much of it is busy, from 0 to 1."""
        return min(1.0, self.running / max(1, self.concurrency))

    @property
    def jobs(self) -> list[tuple[str, int]]:
        """Names of its jobs, and how many it has of each."""
        return list(zip(self.job_names, self.job_counts, strict=True))


@dataclass(frozen=True, slots=True)
class TenantRow:
    """A tenant that has jobs.

    Attributes:
        oldest_at: when the oldest of its pending jobs was due; None where none is.
        queue_name: of that job.
        is_paused: that queue is.
        target: how long a job of that queue may be pending.
        pending: a bounded count.
        blocked: a bounded count too.
        has_more_blocked: not all blocked jobs were looked at.
        dead: jobs that have died lately.
        max_concurrent_jobs: its cap, or None.
        has_settings: it has a row of its own in ``tenant_config``.
        share: of all running jobs, from 0 to 1.
        due_share: by its weight.
        tenants: how many have jobs.
        per_minute: jobs that have ended lately; None for jobs without a tenant.
        usual_wait: median of the last ones, from when they were due; None where none has run.
        usual_run: likewise, of their last attempts.
    """

    tenant_id: int
    oldest_at: datetime | None
    queue_name: str | None
    is_paused: bool
    target: timedelta
    pending: int
    running: int
    blocked: int
    has_more_blocked: bool
    dead: int
    max_concurrent_jobs: int | None
    quota_weight: int
    has_settings: bool
    share: float
    due_share: float
    tenants: int
    per_minute: float | None
    usual_wait: timedelta | None
    usual_run: timedelta | None


@dataclass(frozen=True, slots=True)
class RunRow:
    """A run of a schedule.

    Attributes:
        kind: ``slot``, ``manual`` or ``skipped``.
        job_id: None where the slot was skipped.
        status: of the job; None when it is gone.
        took: its last attempt; None while it is unfinished.
    """

    schedule_id: int
    slot_at: datetime
    kind: str
    job_id: JobId | None
    status: str | None
    took: timedelta | None
    error_class: str | None


@dataclass(frozen=True, slots=True)
class LimitRow:
    """A limit, or one of its keys, and how much of it is used.

    Attributes:
        key: empty for a limit without one.
        inside: jobs that run; None for no bound.
        used: how much has been used in the period; None for no bound.
        opens_in: until a use is over that still counts; None where there is none.
        waiting: jobs that wait for it; a bounded count.
    """

    name: str
    key: str
    inside: int | None
    at_a_time: int | None
    used: int | None
    per_period: int | None
    period: timedelta
    opens_in: timedelta | None
    waiting: int


@dataclass(frozen=True, slots=True)
class BreakerHour:
    """How calls behind a breaker have ended in each of the last 60 minutes."""

    name: str
    successes: Sequence[int]
    failures: Sequence[int]


@dataclass(frozen=True, slots=True)
class BatchRow:
    """A batch and how far it has come. All counts are bounded.

    Attributes:
        job_names: of its first members.
        last_at: when the last of its members ended; None while there is none.
        paused: the queue that holds it up, or None.
        then_ids: of the jobs that wait for it.
        then_statuses: of these.
        then_names: of these.
        then_wants: how it has to end for each of them: ``success``, ``failure`` or ``end``.
    """

    id: int
    name: str
    created_at: datetime
    unfinished: int
    completed: int
    dead: int
    cancelled: int
    job_names: Sequence[str]
    last_at: datetime | None
    paused: str | None
    then_ids: Sequence[JobId]
    then_statuses: Sequence[str]
    then_names: Sequence[str]
    then_wants: Sequence[str]


@dataclass(frozen=True, slots=True)
class StepRow:
    """The jobs of one name in a batch.

    Attributes:
        waiting: unfinished jobs that do not run.
        began_at: when the first one began.
        ended_at: when the last one ended so far.
        waits_for: names of the steps that come before it.
    """

    job_name: str
    waiting: int
    running: int
    completed: int
    dead: int
    cancelled: int
    began_at: datetime | None
    ended_at: datetime | None
    tenant_id: int
    waits_for: Sequence[str]


def list_workers(connection: Executor, *, silent_after: timedelta, limit: int) -> list[WorkerRow]:
    """Return the workers, the silent ones first. See sql/observe/list_workers.sql."""
    params = {"silent_after": silent_after, "limit": limit}
    return fetch_rows(connection, "observe/list_workers", params, WorkerRow)


def list_tenants(
    connection: Executor,
    *,
    walked: int,
    counted: int,
    within: timedelta,
    most: int,
    sampled: int,
    default_weight: int,
    limit: int,
    tenants: Collection[int] | None = None,
) -> list[TenantRow]:
    """Return the tenants that have jobs. See sql/observe/list_tenants.sql."""
    params = {
        "tenants": None if tenants is None else sorted(tenants),
        "target": TARGET,
        "walked": walked,
        "counted": counted,
        "within": within,
        "most": most,
        "sampled": sampled,
        "default_weight": default_weight,
        "limit": limit,
    }
    return fetch_rows(connection, "observe/list_tenants", params, TenantRow)


def list_runs(connection: Executor, schedule_ids: Sequence[int], *, limit: int) -> list[RunRow]:
    """Return the last runs of schedules. See sql/observe/list_runs.sql."""
    params = {"schedule_ids": list(schedule_ids), "limit": limit}
    return fetch_rows(connection, "observe/list_runs", params, RunRow)


def list_limits(connection: Executor, *, walked: int, counted: int, limit: int) -> list[LimitRow]:
    """Return the limits by key, the busiest first. See sql/observe/list_limits.sql."""
    params = {"walked": walked, "counted": counted, "limit": limit}
    return fetch_rows(connection, "observe/list_limits", params, LimitRow)


def list_outcomes(connection: Executor, names: Sequence[str]) -> list[BreakerHour]:
    """Return the last hour of breakers. See sql/observe/list_outcomes.sql."""
    return fetch_rows(connection, "observe/list_outcomes", {"names": list(names)}, BreakerHour)


def find_open_batches(connection: Executor, *, walked: int, limit: int) -> dict[int, datetime]:
    """Return when each unfinished batch was made. See sql/observe/find_open_batches.sql."""
    return dict(run(connection, "observe/find_open_batches", {"walked": walked, "limit": limit}))


def list_batches(
    connection: Executor, made: Mapping[int, datetime], *, counted: int
) -> list[BatchRow]:
    """Return how far batches have come, given when each was made.

    See sql/observe/list_batches.sql.
    """
    if not made:
        return []
    params = {"ids": list(made), "counted": counted, "since": min(made.values()) - CLOCK_SKEW}
    return fetch_rows(connection, "observe/list_batches", params, BatchRow)


def list_steps(
    connection: Executor, batch_id: int, *, made_at: datetime, counted: int
) -> list[StepRow]:
    """Return the jobs of a batch by name. See sql/observe/list_steps.sql."""
    params = {"batch_id": batch_id, "counted": counted, "since": made_at - CLOCK_SKEW}
    return fetch_rows(connection, "observe/list_steps", params, StepRow)
