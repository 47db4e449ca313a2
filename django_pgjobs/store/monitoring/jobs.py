"""Details of single jobs: what delays them, what they are running, how long they take."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import timedelta

from ..execute import Executor, fetch_rows, fetch_values


@dataclass(frozen=True, slots=True)
class Locker:
    """A session that has locked a job's row, and how long its transaction has been open."""

    pid: int
    application: str
    open_for: timedelta


@dataclass(frozen=True, slots=True)
class TenantCap:
    """How many jobs a tenant may run and does run; ``is_held`` for a move between shards."""

    tenant_id: int
    cap: int
    running: int
    is_held: bool


@dataclass(frozen=True, slots=True)
class UsualTime:
    """How long the newest completed jobs of one name took."""

    job_name: str
    median: timedelta
    longest: timedelta
    jobs: int


@dataclass(frozen=True, slots=True)
class RunningQuery:
    """A query of a job's handler.

    Attributes:
        pid: of the server process.
        query: its text, which PostgreSQL cuts off at ``track_activity_query_size``.
        is_active: it runs at this moment. Else it was the last one.
        age: since it began, or has ended.
        waits_for: such as ``Lock: transactionid``; None while it works.
    """

    pid: int
    query: str
    is_active: bool
    age: timedelta
    waits_for: str | None


def find_locker(connection: Executor, job_id: int) -> Locker | None:
    """Return who has locked a job's row. See sql/observe/find_locker.sql."""
    found = fetch_rows(connection, "observe/find_locker", {"job_id": job_id}, Locker)
    return found[0] if found else None


def list_caps(connection: Executor, tenant_ids: Collection[int]) -> list[TenantCap]:
    """Return the caps of those tenants that have one. See sql/observe/list_caps.sql."""
    params = {"tenant_ids": sorted(tenant_ids)}
    return fetch_rows(connection, "observe/list_caps", params, TenantCap) if tenant_ids else []


def count_ahead(connection: Executor, job_id: int, *, limit: int) -> int:
    """Return how many jobs come before one. See sql/observe/count_ahead.sql."""
    params = {"job_id": job_id, "limit": limit}
    (jobs,) = fetch_values(connection, "observe/count_ahead", params)
    return int(jobs)


def read_usual_times(
    connection: Executor, names: Collection[str], *, most: int, within: timedelta | None
) -> dict[str, UsualTime]:
    """Return how long jobs usually take, by name. See sql/observe/read_usual_times.sql."""
    if not names:
        return {}
    params = {"names": sorted(names), "most": most, "within": within}
    found = fetch_rows(connection, "observe/read_usual_times", params, UsualTime)
    return {usual.job_name: usual for usual in found}


def comment_of(job_id: int) -> str:
    """Return the comment that workers put before each query of a job."""
    return f"/* pgjobs job={job_id} */"


def find_query(connection: Executor, job_id: int) -> RunningQuery | None:
    """Return the query of a job's handler. See sql/observe/find_query.sql."""
    params = {"comment": comment_of(job_id)}
    found = fetch_rows(connection, "observe/find_query", params, RunningQuery)
    return found[0] if found else None
