"""Queries behind the admin's lists: workers, tenants, schedule runs, limits and batches.

Each query reads a bounded number of rows. ``walked`` is the most keys or ids that it visits,
``counted`` is the number at which a count stops, and ``skipped`` is the number of rows on earlier
pages. A *step* here is the jobs of a batch that have the same name, not a step of a handler.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from ...conf.default_settings import PgJobsSettings
from ...schema.gate_names import LIMIT
from ..execute import Executor, JobId, fetch_rows, fetch_values, run
from ..history import CLOCK_SKEW
from .queues import DEFAULT_TARGET_WAIT
from .server import read_now

TENANTS_AT_MOST: Final = 50

#: Each tenant's pending jobs are counted up to this number.
PENDING_AT_MOST: Final = 2_000

#: The most (queue, tenant) pairs to visit.
_WALKED: Final = 2_000

#: The period of history to read, the most dead jobs to count in it, and the sample per tenant.
_WITHIN: Final = timedelta(hours=1)
_DEAD_AT_MOST: Final = 10_000
_SAMPLED: Final = 100


@dataclass(frozen=True, slots=True)
class WorkerRow:
    """A worker and its running jobs. The ``longest_*`` fields describe the longest-running one.

    Attributes:
        memory_bytes: the resident memory of the worker's main process.
        is_draining: an operator has told it to stop claiming jobs.
        is_unresponsive: it has missed two heartbeats.
        job_names: the names of its running jobs, the most frequent first.
        job_counts: how many jobs it runs of each name.
        leases_end: when its last lease expires. A dead worker's jobs are requeued by then.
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
    is_unresponsive: bool
    running: int
    job_names: Sequence[str]
    job_counts: Sequence[int]
    longest_id: JobId | None
    longest_name: str | None
    longest_since: datetime | None
    leases_end: datetime | None

    @property
    def name(self) -> str:
        """The host and process id, for display."""
        return f"{self.hostname}:{self.pid}"

    @property
    def load(self) -> float:
        """The fraction of its slots that are busy, from 0 to 1."""
        return min(1.0, self.running / max(1, self.concurrency))

    @property
    def jobs(self) -> list[tuple[str, int]]:
        """The names of its running jobs, each with a count."""
        return list(zip(self.job_names, self.job_counts, strict=True))


@dataclass(frozen=True, slots=True)
class TenantRow:
    """A tenant that has jobs. ``pending`` and ``blocked`` are counted up to a bound.

    Attributes:
        waiting_since: when its longest wait began, which may be that of a blocked job.
        oldest_at: when its oldest pending job became due; None if it has no pending jobs.
        queue_name: that job's queue, which ``is_paused`` and ``target`` also describe.
        has_more_blocked: not all blocked jobs were counted.
        retrying: jobs that wait for a retry, and perhaps more if ``has_more_retrying``.
        dead: jobs that died recently.
        max_concurrent_jobs: its concurrency cap, or None.
        has_settings: it has its own row in ``tenant_config``.
        share: its fraction of all running jobs, from 0 to 1.
        due_share: its fair share, given its weight.
        tenants: the total number of tenants that have jobs.
        per_minute: its recent throughput; None for jobs without a tenant.
        usual_wait: the median time from due to claimed of its latest jobs; None if none has run.
        usual_run: the median run time of their last attempts.
    """

    tenant_id: int
    waiting_since: datetime | None
    oldest_at: datetime | None
    queue_name: str | None
    is_paused: bool
    target: timedelta
    pending: int
    running: int
    blocked: int
    has_more_blocked: bool
    retrying: int
    has_more_retrying: bool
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
        kind: ``slot`` (a scheduled time), ``manual`` or ``skipped``.
        job_id: None if the run was skipped.
        status: the job's status; None if the job was purged, or its partition dropped.
        took: the run time of the last attempt; None while the job is unfinished.
        is_deleted: a retention has deleted the job early, so only these facts are left.
    """

    schedule_id: int
    slot_at: datetime
    kind: str
    job_id: JobId | None
    status: str | None
    took: timedelta | None
    error_class: str | None
    is_deleted: bool


@dataclass(frozen=True, slots=True)
class LimitRow:
    """The usage of a limit, or of one of its keys.

    Attributes:
        key: empty if the limit has no key.
        inside: how many of its ``concurrency`` permits running jobs hold; None if that is
            unlimited.
        used: how many of its ``per_period`` starts are used up; None if the rate is unlimited.
        opens_in: the time until an earlier start stops counting against the rate, or None.
        waiting: jobs that the limit blocks, counted up to a bound.
        exhausted_for: the time left if a job has reported it as exhausted, or None.
        has_override: whether there is an override for its key, its tenant or all jobs.
    """

    name: str
    key: str
    inside: int | None
    concurrency: int | None
    used: int | None
    per_period: int | None
    period: timedelta
    opens_in: timedelta | None
    waiting: int
    exhausted_for: timedelta | None
    has_override: bool


@dataclass(frozen=True, slots=True)
class BreakerHour:
    """A breaker's successes and failures in each of the last 60 minutes."""

    name: str
    successes: Sequence[int]
    failures: Sequence[int]


@dataclass(frozen=True, slots=True)
class BatchRow:
    """A batch and its progress. All counts stop at a bound.

    Attributes:
        cancelled_at: when the batch was cancelled as a whole, or None.
        job_names: the names of its first members.
        tenants: their tenants, without 0.
        last_at: when a member last finished; None if none has.
        paused: a paused queue that delays the batch, or None.
        then_ids: the jobs that depend on the batch, such as its callbacks. The other ``then_*``
            lists describe the same jobs, in the same order.
        then_wants: the outcome of the batch that each of them runs after: ``success``,
            ``failure``, or ``end`` for either.
    """

    id: int
    name: str
    created_at: datetime
    cancelled_at: datetime | None
    unfinished: int
    completed: int
    dead: int
    cancelled: int
    unneeded: int
    job_names: Sequence[str]
    last_at: datetime | None
    paused: str | None
    then_ids: Sequence[JobId]
    then_statuses: Sequence[str]
    then_names: Sequence[str]
    then_wants: Sequence[str]
    tenants: Sequence[int] = ()


@dataclass(frozen=True, slots=True)
class StepRow:
    """The jobs with the same name in a batch.

    Attributes:
        waiting: unfinished jobs that are not running.
        began_at: when the first one started; None if none has, or some have been deleted.
        ended_at: when the latest one finished.
        waits_for: the names of the steps that this one depends on.
    """

    job_name: str
    waiting: int
    running: int
    completed: int
    dead: int
    cancelled: int
    began_at: datetime | None
    ended_at: datetime | None
    waits_for: Sequence[str]


def list_workers(
    connection: Executor, *, unresponsive_after: timedelta, limit: int, skipped: int = 0
) -> list[WorkerRow]:
    """Return the workers, unresponsive ones first."""
    params = {"unresponsive_after": unresponsive_after, "limit": limit, "skipped": skipped}
    return fetch_rows(connection, "observe/list_workers", params, WorkerRow)


def list_tenants(
    connection: Executor,
    settings: PgJobsSettings,
    tenants: Collection[int] | None = None,
    *,
    skipped: int = 0,
    with_blocked: bool = False,
    waiting: int = 0,
) -> list[TenantRow]:
    """Return the tenants that have jobs, the longest waiting first.

    ``waiting`` is the most waiting jobs to read, soonest due first, to count the tenants' retries.
    ``with_blocked`` makes a blocked job count toward a tenant's wait, if it is due and depends on
    no other job.

    Workers keep no per-tenant statistics, because there can be millions of tenants. Rates and
    times come from each tenant's latest jobs in the history.
    """
    params = {
        "tenants": None if tenants is None else sorted(tenants),
        "target": DEFAULT_TARGET_WAIT,
        "walked": _WALKED,
        "counted": PENDING_AT_MOST,
        "since": read_now(connection) - _WITHIN,
        "within": _WITHIN,
        "most": _DEAD_AT_MOST,
        "waiting": waiting,
        "sampled": _SAMPLED,
        "default_weight": settings.default_quota_weight,
        "with_blocked": with_blocked,
        "limit": TENANTS_AT_MOST,
        "skipped": skipped,
    }
    return fetch_rows(connection, "observe/list_tenants", params, TenantRow)


def list_past_tenants(connection: Executor, *, after: int, limit: int) -> list[int]:
    """Return the tenants that have finished jobs."""
    params = {"after_tenant": after, "limit": limit}
    return fetch_values(connection, "observe/list_past_tenants", params)


def list_runs(connection: Executor, schedule_ids: Sequence[int], *, limit: int) -> list[RunRow]:
    """Return the latest runs of schedules, up to ``limit`` for each."""
    params = {"schedule_ids": list(schedule_ids), "limit": limit}
    return fetch_rows(connection, "observe/list_runs", params, RunRow)


def list_limits(
    connection: Executor,
    ranges: Sequence[tuple[str, str]],
    *,
    walked: int,
    counted: int,
    limit: int,
    skipped: int,
) -> list[LimitRow]:
    """Return the limits by key, the busiest first.

    Each of ``ranges`` has the first ``NAME/KEY`` to include, and the first to leave out. In each
    range, up to ``walked`` keys of each kind are visited, such as those that block jobs. Each
    key's blocked jobs are counted up to ``counted``.
    """
    params = {
        "starts": [LIMIT + start for start, _end in ranges],
        "ends": [LIMIT + end for _start, end in ranges],
        "walked": walked,
        "counted": counted,
        "limit": limit,
        "skipped": skipped,
    }
    return fetch_rows(connection, "observe/list_limits", params, LimitRow)


def list_outcomes(connection: Executor, names: Sequence[str]) -> list[BreakerHour]:
    """Return each breaker's outcomes in the last hour."""
    return fetch_rows(connection, "observe/list_outcomes", {"names": list(names)}, BreakerHour)


def find_open_batches(
    connection: Executor, *, before: int, walked: int, limit: int
) -> dict[int, datetime | None]:
    """Map the id of each unfinished batch below ``before`` to its creation time, newest first.

    The scan visits up to ``walked`` ids. If it stops early, the last entry isn't a batch: it has
    the id that the scan has reached, and None for the time.
    """
    params = {"before": before, "walked": walked, "limit": limit}
    return dict(run(connection, "observe/find_open_batches", params))


def list_batches(
    connection: Executor, creation_times: Mapping[int, datetime], *, counted: int
) -> list[BatchRow]:
    """Return the progress of the batches whose ids are the keys of ``creation_times``.

    Each batch's unfinished members are counted up to ``counted``, and so are its finished ones.
    """
    if not creation_times:
        return []
    params = {
        "ids": list(creation_times),
        "counted": counted,
        "since": min(creation_times.values()) - CLOCK_SKEW,
    }
    return fetch_rows(connection, "observe/list_batches", params, BatchRow)


def list_steps(
    connection: Executor, batch_id: int, *, made_at: datetime, counted: int
) -> list[StepRow]:
    """Return the jobs of a batch by name. ``made_at`` is when the batch was created."""
    params = {"batch_id": batch_id, "counted": counted, "since": made_at - CLOCK_SKEW}
    return fetch_rows(connection, "observe/list_steps", params, StepRow)
