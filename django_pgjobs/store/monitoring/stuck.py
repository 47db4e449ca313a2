"""Work that may be stuck: blocked, long-running and failing jobs, batches and schedules.

These queries supply the health check. Each reads a bounded number of rows, which parameters such
as ``most``, ``walked`` and ``examined`` set, and ``has_more`` says that the bound was reached.
``target`` is the target wait time of the jobs' queue.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta

from ...schema.gate_names import SCHEDULE
from ..connections.placeholders import JOB_COMMENT
from ..execute import Executor, JobId, fetch_rows
from .jobs import LOCK_WAIT, Locker
from .queues import DEFAULT_TARGET_WAIT


@dataclass(frozen=True, slots=True)
class BlockedJobs:
    """The due jobs of one queue that are blocked at one gate.

    Attributes:
        has_more: the gate has more jobs than were read.
        job_id: the first of the jobs.
        age: how long the oldest of them has been due.
    """

    gate: str
    queue_name: str
    jobs: int
    has_more: bool
    tenant_ids: list[int]
    job_id: JobId
    age: timedelta
    target: timedelta


@dataclass(frozen=True, slots=True)
class Blocker:
    """An unfinished job that keeps ``gate`` closed.

    Attributes:
        held_by: the gate at which it is itself blocked, if any.
        locked_by: the worker that is running it, if any.
        has_lingered: it first started, or finished its latest step, more than half of its queue's
            target ago, and it is not waiting in a step.
    """

    gate: str
    id: JobId
    job_name: str
    queue_name: str
    status: str
    held_by: str | None
    locked_by: str | None
    has_lingered: bool
    tenant_id: int = 0


@dataclass(frozen=True, slots=True)
class LimitRule:
    """What a limit allows at one gate. None means no limit.

    Attributes:
        name: the name of the limit, or of the schedule whose built-in limit it is.
        has_override: whether the gate's key or its tenant has an override.
        is_key_paused: whether that override is 0.
        is_key_capped: whether it lets jobs run, but allows less than other keys get.
    """

    name: str
    concurrency: int | None
    per_period: int | None
    period: timedelta
    gate: str
    has_override: bool
    is_key_paused: bool
    is_key_capped: bool = False

    @property
    def is_of_schedule(self) -> bool:
        """Whether this is the built-in limit that keeps a schedule's runs from overlapping."""
        return self.gate.startswith(SCHEDULE)

    @property
    def is_zero(self) -> bool:
        """Whether it lets no job start."""
        return 0 in {self.concurrency, self.per_period}


@dataclass(frozen=True, slots=True)
class LongRun:
    """A job that has been running for ``age``. ``release`` is its worker's, or empty.

    ``idle_for`` is the time since it started, changed its progress or cursor, or finished a step.
    """

    id: JobId
    job_name: str
    queue_name: str
    tenant_id: int
    worker_id: str
    release: str
    has_progress: bool
    age: timedelta
    idle_for: timedelta
    target: timedelta
    has_more: bool
    holder_pid: int | None = None
    holder_application: str = ""
    holder_open_for: timedelta | None = None
    holder_job_id: int | None = None
    holder_job_name: str = ""

    @property
    def lock_holder(self) -> Locker | None:
        """The session whose lock the job's handler is waiting for."""
        if self.holder_pid is None:
            return None
        return Locker(
            self.holder_pid,
            self.holder_application,
            self.holder_open_for,
            self.holder_job_id,
            self.holder_job_name,
        )


@dataclass(frozen=True, slots=True)
class Failures:
    """The latest attempts of one job name that ended with one error.

    ``error_class``, ``message`` and ``release`` come from the last of them.

    Attributes:
        jobs: the unfinished jobs whose latest failure is among them.
        has_more: the error has more attempts than were read.
        attempts: the most attempts that one of those jobs, or its failed step, has used.
        streak: how many of the attempts came after the last success of a job with this name.
        last_age: the time since the last of the attempts.
        age: the time since the first of those jobs started.
        success_age: the time since that last success; None if there was none recently.
        in_steps: how many of the jobs are retried by a step, and so are stored as snoozed.
    """

    fingerprint: str
    job_name: str
    error_class: str | None
    message: str
    release: str
    jobs: int
    has_more: bool
    tenants: list[int]
    attempts: int
    streak: int
    last_age: timedelta
    age: timedelta
    success_age: timedelta | None
    target: timedelta
    in_steps: int = 0


@dataclass(frozen=True, slots=True)
class GateError:
    """An error of the jobs that are blocked at ``gate``, which last occurred ``last_age`` ago."""

    gate: str
    fingerprint: str
    error_class: str | None
    message: str
    release: str
    last_age: timedelta


@dataclass(frozen=True, slots=True)
class QuietBatch:
    """An unfinished batch in which no job has finished for ``age``."""

    id: int
    age: timedelta


@dataclass(frozen=True, slots=True)
class SkippedSchedule:
    """A schedule that was skipped ``skips`` times in a row, because ``job_id`` is unfinished."""

    name: str
    tenant_id: int
    job_id: JobId
    skips: int
    age: timedelta


@dataclass(frozen=True, slots=True)
class ScheduledName:
    """A job name that ``schedules`` schedules enqueue. ``schedule`` is one of them."""

    job_name: str
    schedule: str
    schedules: int
    #: Whether any of them comes from code.
    is_declared: bool
    #: One of them whose runs can overlap.
    overlapping: str | None = None


def list_blocked_jobs(
    connection: Executor, *, gates_each: int, most: int, tenants: Collection[int] | None = None
) -> list[BlockedJobs]:
    """Return the blocked jobs that are due.

    It visits ``gates_each`` gates of each limit, each breaker and each other kind of gate, and
    reads about ``most`` jobs in all.
    """
    tenant_ids = None if tenants is None else list(tenants)
    params = {
        "gates_each": gates_each,
        "most": most,
        "target": DEFAULT_TARGET_WAIT,
        "tenants": tenant_ids,
    }
    return fetch_rows(connection, "observe/list_blocked_jobs", params, BlockedJobs)


def list_blockers(connection: Executor, gates: Collection[str], *, most: int) -> list[Blocker]:
    """Return the jobs that keep gates closed, up to ``most`` for each gate."""
    params = {"gates": sorted(gates), "most": most, "target": DEFAULT_TARGET_WAIT}
    return fetch_rows(connection, "observe/list_blockers", params, Blocker) if gates else []


def list_limit_rules(connection: Executor, names: Collection[str]) -> list[LimitRule]:
    """Return what limits allow. Each of ``names`` is ``NAME`` or ``NAME/KEY``."""
    params = {"names": sorted(names)}
    return fetch_rows(connection, "observe/list_limit_rules", params, LimitRule) if names else []


def list_long_runs(connection: Executor, *, limit: int) -> list[LongRun]:
    """Return the running jobs that may be hung."""
    params = {
        "target": DEFAULT_TARGET_WAIT,
        "limit": limit,
        "prefix": JOB_COMMENT,
        "waited": LOCK_WAIT,
    }
    return fetch_rows(connection, "observe/list_long_runs", params, LongRun)


def list_gate_errors(
    connection: Executor, gates: Collection[str], *, since: datetime, most: int
) -> list[GateError]:
    """Return the recent errors of the jobs that are blocked at gates.

    It reads ``most`` jobs at each gate, and as many attempts of each job.
    """
    params = {"gates": sorted(gates), "since": since, "most": most}
    return fetch_rows(connection, "observe/list_gate_errors", params, GateError) if gates else []


def list_failures(
    connection: Executor,
    *,
    since: datetime,
    most: int,
    examined: int,
    limit: int,
    tenants: Collection[int] | None,
) -> list[Failures]:
    """Return the recent failures by error and job name.

    It returns up to ``limit`` errors, and reads the ``most`` latest attempts of each. With
    ``tenants``, it looks for theirs among each error's ``examined`` latest attempts.
    """
    params = {
        "since": since,
        "most": most,
        "examined": examined,
        "limit": limit,
        "target": DEFAULT_TARGET_WAIT,
        "tenants": None if tenants is None else list(tenants),
    }
    return fetch_rows(connection, "observe/list_failures", params, Failures)


def list_quiet_batches(connection: Executor, *, since: datetime, walked: int) -> list[QuietBatch]:
    """Return the batches that may be stalled, among the ``walked`` oldest ids."""
    params = {"since": since, "walked": walked, "target": DEFAULT_TARGET_WAIT}
    return fetch_rows(connection, "observe/list_quiet_batches", params, QuietBatch)


def list_skipped_schedules(
    connection: Executor, *, skips: int, limit: int
) -> list[SkippedSchedule]:
    """Return the schedules whose latest ``skips`` times, or more, were skipped."""
    params = {"skips": skips, "target": DEFAULT_TARGET_WAIT, "limit": limit}
    return fetch_rows(connection, "observe/list_skipped_schedules", params, SkippedSchedule)


def list_scheduled_names(
    connection: Executor, *, limit: int, tenants: Collection[int] | None = None
) -> list[ScheduledName]:
    """Return the job names of active schedules."""
    params = {"limit": limit, "tenants": None if tenants is None else list(tenants)}
    return fetch_rows(connection, "observe/list_scheduled_names", params, ScheduledName)
