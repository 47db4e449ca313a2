"""Recent errors, dead jobs, and jobs that no worker can run."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta

from ..execute import Executor, JobId, fetch_rows, fetch_values


@dataclass(frozen=True, slots=True)
class DeadJobs:
    """Jobs that have died lately of the same error; a bounded count.

    Attributes:
        fingerprint: of the error, or None.
        tenants: whose jobs they are; 0 where the site has no tenants.
        first_age: since the first of them ended.
        last_age: since the last one did.
    """

    fingerprint: str | None
    job_name: str
    error_class: str | None
    jobs: int
    tenants: int
    first_age: timedelta
    last_age: timedelta


@dataclass(frozen=True, slots=True)
class RefusedJobs:
    """Unfinished jobs of one name that workers have given back, because their code is older.

    Attributes:
        job_name: of them.
        reason: of the newest refusal, in a sentence.
        jobs: how many; a bounded count.
        tenants: whose jobs they are; 0 where the site has no tenants.
        age: since the first of them was claimed.
    """

    job_name: str
    reason: str
    error_class: str | None
    jobs: int
    tenants: int
    age: timedelta


@dataclass(frozen=True, slots=True)
class ErrorGroup:
    """Attempts that failed with the same fingerprint.

    Attributes:
        fingerprint: of the errors.
        error_class: of the newest.
        count: recent attempts, at most 10,000.
        tenants: number of their tenants.
        dead: jobs that died of it and have not been redriven, at most 10,000.
        first_seen: in all of the history, or in the part of it that was asked for.
        first_release: in which that was; empty where it was not known.
        last_seen: end of the newest attempt.
        job_id: of the newest.
        job_name: of the newest.
        error_message: of the newest.
        traceback: of the newest, its end.
        trend: attempts in each part of the time, the oldest first.
        jobs: distinct jobs among the ``count`` attempts.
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
) -> list[DeadJobs]:
    """Return the jobs that have died lately, by error. See sql/observe/list_dead_jobs.sql."""
    only = None if tenants is None else list(tenants)
    params = {"within": within, "tenants": only, "most": most, "limit": limit}
    return fetch_rows(connection, "observe/list_dead_jobs", params, DeadJobs)


def list_refused_jobs(
    connection: Executor, *, fingerprint: str, within: timedelta, most: int, limit: int
) -> list[RefusedJobs]:
    """Return jobs that no worker can run. See sql/observe/list_refused_jobs.sql."""
    params = {"fingerprint": fingerprint, "within": within, "most": most, "limit": limit}
    return fetch_rows(connection, "observe/list_refused_jobs", params, RefusedJobs)


def read_error_groups(
    connection: Executor,
    *,
    within: timedelta,
    job_name: str | None,
    tenants: Collection[int] | None,
    most: int,
    bars: int,
    limit: int,
    dead_for: timedelta | None = None,
    first_within: timedelta | None = None,
) -> list[ErrorGroup]:
    """Return the recent errors by fingerprint. See sql/observe/read_error_groups.sql."""
    params = {
        "within": within,
        "dead_for": dead_for,
        "first_within": first_within,
        "job_name": job_name,
        "tenants": None if tenants is None else list(tenants),
        "most": most,
        "bars": bars,
        "limit": limit,
    }
    return fetch_rows(connection, "observe/read_error_groups", params, ErrorGroup)


def count_failed_jobs(
    connection: Executor,
    fingerprints: list[str],
    *,
    within: timedelta,
    job_name: str | None,
    tenants: Collection[int] | None,
    most: int,
) -> list[int]:
    """Return the number of jobs for each fingerprint. See sql/observe/count_failed_jobs.sql."""
    params = {
        "fingerprints": fingerprints,
        "within": within,
        "job_name": job_name,
        "tenants": None if tenants is None else list(tenants),
        "most": most,
    }
    return fetch_values(connection, "observe/count_failed_jobs", params)
