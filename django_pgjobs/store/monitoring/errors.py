"""Recent errors, muted errors, dead jobs, and jobs that no worker can run."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final

import psycopg
from psycopg.errors import QueryCanceled

from ..execute import Executor, JobId, execute, fetch_rows, fetch_value, fetch_values, run
from .server import limit_run_time, read_now

#: Each group's attempts are counted up to this number.
_COUNT_AT_MOST: Final = 10_000

#: The default number of time buckets in a group's trend.
BARS: Final = 48

#: Muting records how many jobs died with the error in this period, for later comparison.
PERIOD: Final = timedelta(days=1)

#: How many dead jobs are read to find those that aren't webhooks to customers.
DEAD_EXAMINED: Final = 100_000

#: How long ``search_all_dead_jobs`` may take, if there are more dead jobs than that.
_SEARCH_TIMEOUT: Final = "2s"


@dataclass(frozen=True, slots=True)
class DeadJobs:
    """Recently dead jobs with the same name and error, counted up to a bound.

    Attributes:
        tenants: the tenants that they belong to, without 0.
        first_age: the time since the first of them died.
        last_age: the time since the last of them died.
        is_redrivable: False if each was erased or superseded, or a completed job holds its key.
        has_more: the bound was reached.
        is_further_cause: they are expired outbox events, and others expired first with a
            different error.
        repeating: how many would only raise a step's recorded failure again after a redrive.
        repeating_id: one of those jobs.
        repeats_call: a redrive would call a step again that may have succeeded.
        is_grouped: some are in a group, as an event with a key is.
    """

    fingerprint: str | None
    job_name: str
    error_class: str | None
    jobs: int
    tenants: list[int]
    first_age: timedelta
    last_age: timedelta
    is_redrivable: bool = True
    has_more: bool = False
    is_further_cause: bool = False
    repeating: int = 0
    repeating_id: JobId | None = None
    repeats_call: bool = False
    is_grouped: bool = False


@dataclass(frozen=True, slots=True)
class RefusedJobs:
    """Unfinished jobs with the same name that workers requeued because they can't run them.

    Attributes:
        reason: the error message of the latest attempt.
        jobs: how many there are, up to a bound, which ``has_more`` says was reached.
        tenants: the tenants that they belong to, without 0.
        age: the time since the first of them was claimed.
    """

    job_name: str
    reason: str
    error_class: str | None
    jobs: int
    tenants: list[int]
    age: timedelta
    has_more: bool


@dataclass(frozen=True, slots=True)
class ErrorGroup:
    """Failed attempts whose errors have the same fingerprint.

    ``error_class``, ``job_name``, ``error_message`` and ``traceback`` (its last 10,000 characters)
    come from the latest attempt. So does ``job_id``, unless the group has a dead job to name.

    Attributes:
        count: the number of recent attempts, up to 10,000.
        tenants: how many tenants those attempts belong to.
        dead: jobs that died with this error and have not been redriven, up to 10,000.
        first_seen: when the error first occurred, within the period that was searched.
        first_release: the release in which it first occurred; empty if unknown.
        last_seen: when the latest attempt finished.
        trend: the number of attempts in each time bucket, oldest first.
        jobs: the number of distinct jobs among the ``count`` attempts.
    """

    fingerprint: str
    error_class: str | None
    count: int
    tenants: int
    dead: int
    first_seen: datetime
    first_release: str
    last_seen: datetime
    job_id: JobId
    job_name: str
    error_message: str | None
    traceback: str | None
    trend: list[int]
    # Not a column of read_error_groups: see count_failed_jobs.
    jobs: int = 0


def list_dead_jobs(
    connection: Executor,
    *,
    within: timedelta,
    most: int,
    limit: int,
    tenants: Collection[int] | None = None,
    examines_all: bool = False,
    now: datetime | None = None,
) -> list[DeadJobs]:
    """Return the jobs that died ``within`` a period, grouped by error, the largest group first.

    It counts up to ``most`` jobs, and returns up to ``limit`` groups. Expected errors and webhooks
    to customers are left out. ``examines_all`` lifts the bound of ``DEAD_EXAMINED``.
    """
    tenant_ids = None if tenants is None else list(tenants)
    params = {
        "since": (now or read_now(connection)) - within,
        "tenants": tenant_ids,
        "most": most,
        "examined": None if examines_all else DEAD_EXAMINED,
        "limit": limit,
    }
    return fetch_rows(connection, "observe/list_dead_jobs", params, DeadJobs)


def search_all_dead_jobs(
    connection: psycopg.Connection[Any], *, within: timedelta, most: int
) -> list[DeadJobs] | None:
    """Like ``list_dead_jobs``, but bounded by time instead of rows. Return None on a timeout."""
    try:
        # The rollback restores the settings of the caller's transaction.
        with connection.transaction(force_rollback=True):
            limit_run_time(connection, timeout=_SEARCH_TIMEOUT, may_scan=True)
            return list_dead_jobs(
                connection, within=within, most=most, limit=most, examines_all=True
            )
    except QueryCanceled:
        return None


def has_unchecked_dead_jobs(
    connection: Executor, groups: Collection[DeadJobs], *, since: datetime
) -> bool:
    """Return whether ``list_dead_jobs`` may have missed jobs, although no group says so."""
    if any(jobs.has_more for jobs in groups):
        return False
    return count_unexpected_deaths(connection, since=since, most=DEAD_EXAMINED) >= DEAD_EXAMINED


def count_unexpected_deaths(connection: Executor, *, since: datetime, most: int) -> int:
    """Count the jobs that died of an error that isn't declared as expected."""
    params = {"since": since, "most": most}
    return int(fetch_value(connection, "observe/count_unexpected_deaths", params))


def count_dead_webhooks(connection: Executor, *, within: timedelta, most: int) -> int:
    """Count the customers' webhooks that ``list_dead_jobs`` leaves out."""
    params = {"since": read_now(connection) - within, "most": most}
    return int(fetch_value(connection, "observe/count_dead_webhooks", params))


def list_refused_jobs(
    connection: Executor,
    *,
    fingerprint: str,
    within: timedelta,
    most: int,
    limit: int,
    now: datetime | None = None,
) -> list[RefusedJobs]:
    """Return jobs that no worker can run.

    It reads up to ``most`` attempts ``within`` a period whose fingerprints start with
    ``fingerprint``, and returns up to ``limit`` job names.
    """
    since = (now or read_now(connection)) - within
    params = {"fingerprint": fingerprint, "since": since, "most": most, "limit": limit}
    return fetch_rows(connection, "observe/list_refused_jobs", params, RefusedJobs)


def read_error_groups(
    connection: Executor,
    *,
    within: timedelta,
    job_names: Collection[str] | None = None,
    tenants: Collection[int] | None = None,
    bars: int = BARS,
    limit: int,
    skipped: int = 0,
    dead_for: timedelta | None = None,
    first_within: timedelta | None = None,
) -> list[ErrorGroup]:
    """Return the recent errors by fingerprint.

    Args:
        within: the period in which attempts are counted.
        job_names: only the errors of jobs with these names.
        bars: the number of time buckets in each ``trend``.
        skipped: the number of groups on earlier pages.
        dead_for: the period in which dead jobs are counted. None means all history.
        first_within: how far back to search for an error's first occurrence. None means all
            history.
    """
    now = read_now(connection)
    if first_within:
        first_within = max(within, first_within)
    params = {
        "since": now - within,
        "within": within,
        "dead_since": None if dead_for is None else now - dead_for,
        "first_since": None if first_within is None else now - first_within,
        "stored_names": None if job_names is None else list(job_names),
        "tenants": None if tenants is None else list(tenants),
        "most": _COUNT_AT_MOST,
        "bars": bars,
        "limit": limit,
        "skipped": skipped,
    }
    return fetch_rows(connection, "observe/read_error_groups", params, ErrorGroup)


def count_failed_jobs(
    connection: Executor,
    fingerprints: list[str],
    *,
    within: timedelta,
    job_names: Collection[str] | None = None,
    tenants: Collection[int] | None = None,
) -> list[int]:
    """Return the number of jobs for each fingerprint."""
    params = {
        "fingerprints": fingerprints,
        "since": read_now(connection) - within,
        "stored_names": None if job_names is None else list(job_names),
        "tenants": None if tenants is None else list(tenants),
        "most": _COUNT_AT_MOST,
    }
    return fetch_values(connection, "observe/count_failed_jobs", params)


def mute_error(connection: Executor, fingerprint: str, *, muted_by: str, release: str) -> None:
    """Mute an error group."""
    params = {
        "fingerprint": fingerprint,
        "muted_by": muted_by,
        "release": release,
        "within": PERIOD,
    }
    execute(connection, "administer/mute_error", params)


def unmute_error(connection: Executor, fingerprint: str) -> bool:
    """Unmute an error group; return whether it was muted."""
    return bool(fetch_values(connection, "administer/unmute_error", {"fingerprint": fingerprint}))


def list_muted_errors(connection: Executor, *, release: str) -> dict[str, int]:
    """Map each muted fingerprint to how many jobs died with it in the day before it was muted."""
    return dict(run(connection, "observe/list_muted_errors", {"release": release}))
