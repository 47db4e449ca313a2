"""Work that is never late, yet doesn't get done: expiries, cancellations and endless waits.

These queries supply the health check. Each reads a bounded number of rows, which ``most`` or
``walked`` sets, and ``has_more`` says that the bound was reached. ``target`` is the target wait
time of the jobs' queue. The searches for snoozing and denied jobs examine the ``walked`` oldest
jobs, and as many of those that are due next.

A job is *denied* when it is requeued because it got no database connection or no child process.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta

from ...states import EXPIRED_FINGERPRINT
from ..execute import Executor, JobId, fetch_rows, fetch_value
from .queues import DEFAULT_TARGET_WAIT


@dataclass(frozen=True, slots=True)
class ExpiredJobs:
    """The expired jobs of one queue and name. ``gate`` was blocking some of them, or is empty."""

    queue_name: str
    job_name: str
    jobs: int
    has_more: bool
    tenants: list[int]
    gate: str
    first_age: timedelta
    last_age: timedelta
    is_grouped: bool = False


@dataclass(frozen=True, slots=True)
class CancelledDependents:
    """Jobs, such as ``job_id``, that were cancelled because a job or a batch did not succeed."""

    job_name: str
    parent_id: int | None
    jobs: int
    has_more: bool
    job_id: JobId


@dataclass(frozen=True, slots=True)
class FailedParent:
    """The job that made the job or batch ``id`` fail.

    ``parent_id`` is set if that job was itself cancelled because its own parent failed.
    """

    id: int
    job_id: JobId
    job_name: str
    queue_name: str
    is_dead: bool
    fingerprint: str
    parent_id: int | None
    repeats_failure: bool = False

    @property
    def is_cancelled_on_purpose(self) -> bool:
        """Whether an operator or the application has asked for its end."""
        return not (self.is_dead or self.parent_id or self.fingerprint == EXPIRED_FINGERPRINT)


@dataclass(frozen=True, slots=True)
class SnoozingJobs:
    """Jobs that have been snoozing for up to ``age``.

    ``longest`` is the longest time that other jobs with their name took.
    """

    job_name: str
    ids: list[JobId]
    has_more: bool
    age: timedelta
    target: timedelta
    longest: timedelta


@dataclass(frozen=True, slots=True)
class InterruptedJobs:
    """Jobs that workers keep requeuing before they can finish."""

    job_name: str
    ids: list[JobId]
    has_more: bool


@dataclass(frozen=True, slots=True)
class DeniedJobs:
    """The jobs of one name and queue that last got no connection, or no process.

    Attributes:
        error_class: the cause of their latest denials.
        last_age: the time since the latest one.
        denials: how many they have had, counting only each job's latest streak.
        span: how long a single job has been denied, or how long none of them has succeeded.
    """

    job_name: str
    queue_name: str
    error_class: str
    ids: list[JobId]
    has_more: bool
    last_age: timedelta
    denials: int
    span: timedelta
    target: timedelta


@dataclass(frozen=True, slots=True)
class LongWait:
    """A workflow that waits for a job or a batch, whose dependents would wait at ``gate``."""

    job_id: JobId
    gate: str


@dataclass(frozen=True, slots=True)
class UnreadMessage:
    """A message that has been unread for ``age``, while its job waits for one of ``topics``."""

    job_id: JobId
    job_name: str
    sent_as: str
    topics: list[str]
    age: timedelta


@dataclass(frozen=True, slots=True)
class DeadRecipients:
    """The dead jobs of one name that have unread messages. ``job_id`` is the first of them."""

    job_name: str
    job_id: JobId
    count: int


def list_expired_jobs(
    connection: Executor, *, since: datetime, most: int, tenants: Collection[int] | None = None
) -> list[ExpiredJobs]:
    """Return the jobs that expired recently."""
    params = {"since": since, "most": most, "tenants": None if tenants is None else list(tenants)}
    return fetch_rows(connection, "observe/list_expired_jobs", params, ExpiredJobs)


def list_cancelled_dependents(
    connection: Executor, *, since: datetime, most: int
) -> list[CancelledDependents]:
    """Return the dependents of failed jobs."""
    params = {"since": since, "most": most}
    return fetch_rows(connection, "observe/list_cancelled_dependents", params, CancelledDependents)


def list_failed_parents(
    connection: Executor, ids: Collection[int], *, since: datetime, most: int
) -> list[FailedParent]:
    """Return why jobs and batches have failed."""
    params = {"ids": sorted(ids), "since": since, "most": most}
    return fetch_rows(connection, "observe/list_failed_parents", params, FailedParent)


def find_earliest_start(connection: Executor, *, snoozes: int, walked: int) -> datetime | None:
    """Return how far back ``list_snoozing_jobs`` has to read attempts; None if not at all."""
    params = {"snoozes": snoozes, "walked": walked}
    started: datetime | None = fetch_value(connection, "observe/find_earliest_start", params)
    return started


def list_snoozing_jobs(
    connection: Executor, *, snoozes: int, walked: int, since: datetime
) -> list[SnoozingJobs]:
    """Return the jobs that keep snoozing.

    Each has at least ``snoozes`` snoozes among twice as many of its latest attempts. They are
    compared with the jobs that have completed after ``since``.
    """
    params = {"snoozes": snoozes, "walked": walked, "since": since, "target": DEFAULT_TARGET_WAIT}
    params["started"] = find_earliest_start(connection, snoozes=snoozes, walked=walked)
    if params["started"] is None:
        return []
    return fetch_rows(connection, "observe/list_snoozing_jobs", params, SnoozingJobs)


def list_interrupted_jobs(
    connection: Executor, *, times: int, walked: int
) -> list[InterruptedJobs]:
    """Return the jobs that keep being requeued.

    Each has been requeued at least ``times`` times since it last made progress or snoozed.
    """
    params = {"times": times, "walked": walked}
    return fetch_rows(connection, "observe/list_interrupted_jobs", params, InterruptedJobs)


def list_denied_jobs(
    connection: Executor, errors: Collection[str], *, walked: int, since: datetime, lull: timedelta
) -> list[DeniedJobs]:
    """Return the jobs that are being requeued with one of these error classes."""
    params = {
        "errors": list(errors),
        "walked": walked,
        "since": since,
        # Leave out a group that has had no denial for this long.
        "lull": lull,
        "target": DEFAULT_TARGET_WAIT,
    }
    return fetch_rows(connection, "observe/list_denied_jobs", params, DeniedJobs)


def list_long_waits(connection: Executor, *, walked: int) -> list[LongWait]:
    """Return the workflows that have waited so long for a job or batch that they may deadlock."""
    params = {"walked": walked, "target": DEFAULT_TARGET_WAIT}
    return fetch_rows(connection, "observe/list_long_waits", params, LongWait)


def list_dead_recipients(
    connection: Executor, *, since: datetime, limit: int
) -> list[DeadRecipients]:
    """Return the dead jobs with unread messages that have died or got one recently."""
    params = {"since": since, "limit": limit}
    return fetch_rows(connection, "observe/list_dead_recipients", params, DeadRecipients)


def list_unread_messages(connection: Executor, *, walked: int, limit: int) -> list[UnreadMessage]:
    """Return the messages that stay unread while their job waits, which suggests a wrong name."""
    params = {"walked": walked, "limit": limit, "target": DEFAULT_TARGET_WAIT}
    return fetch_rows(connection, "observe/list_unread_messages", params, UnreadMessage)
