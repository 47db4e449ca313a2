"""Details of single jobs: what delays them, what they are running, how long they take."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from ..connections.placeholders import JOB_COMMENT
from ..execute import Executor, fetch_rows, fetch_value
from .server import read_now

#: Shorter waits for a lock are normal, and don't explain why a job runs long.
LOCK_WAIT: Final = timedelta(seconds=5)


@dataclass(frozen=True, slots=True)
class NameCount:
    """The number of jobs with one name."""

    job_name: str
    jobs: int


@dataclass(frozen=True, slots=True)
class Locker:
    """A session that holds a lock. ``open_for`` is None if this role can't see its transaction.

    ``job_id`` and ``job_name`` are those of the running job that is known to use the session.
    """

    pid: int
    application: str
    open_for: timedelta | None
    job_id: int | None = None
    job_name: str = ""


@dataclass(frozen=True, slots=True)
class TenantCap:
    """A tenant's concurrency cap and its running jobs. ``is_held`` is set during a shard move."""

    tenant_id: int
    cap: int
    running: int
    is_held: bool


@dataclass(frozen=True, slots=True)
class UsualTime:
    """The run times of the most recently completed jobs with one name."""

    job_name: str
    median: timedelta
    longest: timedelta
    jobs: int


@dataclass(frozen=True, slots=True)
class RunningQuery:
    """The current or most recent query of a job's handler.

    Attributes:
        query: the text, which PostgreSQL truncates at ``track_activity_query_size``.
        is_active: whether the query is still running.
        age: the time since it started, or since it finished if it is not active.
        waits_for: the wait event, such as ``Lock: transactionid``; None if it is not waiting.
    """

    pid: int
    query: str
    is_active: bool
    age: timedelta
    waits_for: str | None


def find_locker(connection: Executor, job_id: int) -> Locker | None:
    """Return the session that has locked a job's row."""
    lockers = fetch_rows(connection, "observe/find_locker", {"job_id": job_id}, Locker)
    return lockers[0] if lockers else None


def find_lock_holder(connection: Executor, job_id: int) -> Locker | None:
    """Return the session whose lock a job's handler is waiting for."""
    params = {"job_id": job_id, "prefix": JOB_COMMENT, "waited": LOCK_WAIT}
    lockers = fetch_rows(connection, "observe/find_lock_holder", params, Locker)
    return lockers[0] if lockers else None


def list_caps(connection: Executor, tenant_ids: Collection[int]) -> list[TenantCap]:
    """Return the caps of those tenants that have one."""
    params = {"tenant_ids": sorted(tenant_ids)}
    return fetch_rows(connection, "observe/list_caps", params, TenantCap) if tenant_ids else []


def count_ahead(connection: Executor, job_id: int, *, limit: int) -> int:
    """Count the tenant's jobs that are ahead of a job in its queue or line, up to ``limit``."""
    params = {"job_id": job_id, "limit": limit}
    return int(fetch_value(connection, "observe/count_ahead", params))


def count_in_flight(
    connection: Executor, worker_ids: list[str], *, tenant_id: int | None, limit: int
) -> list[NameCount]:
    """Count the jobs of some workers by name."""
    params = {"worker_ids": worker_ids, "tenant_id": tenant_id, "limit": limit}
    return fetch_rows(connection, "observe/count_in_flight", params, NameCount)


def read_usual_times(
    connection: Executor, names: Collection[str], *, most: int, within: timedelta | None
) -> dict[str, UsualTime]:
    """Return how long jobs usually take, by name.

    It reads the ``most`` latest finished jobs of each name, ``within`` a period unless that is
    None.
    """
    if not names:
        return {}
    since = None if within is None else read_now(connection) - within
    params = {"names": sorted(names), "most": most, "since": since}
    usual_times = fetch_rows(connection, "observe/read_usual_times", params, UsualTime)
    return {usual.job_name: usual for usual in usual_times}


def job_query_comment(job_id: int | str) -> str:
    """Return the SQL comment that workers prepend to each query of a job."""
    return f"{JOB_COMMENT}{job_id} */"


def find_query(connection: Executor, job_id: int) -> RunningQuery | None:
    """Return the query of a job's handler."""
    params = {"comment": job_query_comment(job_id)}
    queries = fetch_rows(connection, "observe/find_query", params, RunningQuery)
    return queries[0] if queries else None
