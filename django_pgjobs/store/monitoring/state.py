"""Statements of monitoring: queues, workers, errors, table sizes, connection limits."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final, TypeVar

from django.db import OperationalError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.errors import QueryCanceled

from ..execute import Executor, JobId, fetch_rows, fetch_values, run

T = TypeVar("T")

#: How long a job may be pending, in a queue for which nobody has set another target.
TARGET: Final = timedelta(minutes=5)


@dataclass(frozen=True, slots=True)
class QueueState:
    """The state of a queue.

    How long jobs have waited, and of how many tenants, is read by itself: see ``QueueWait``.

    Attributes:
        queue_name: of it.
        is_paused: nothing is claimed from it.
        pending: jobs that may be claimed; a bounded count.
        running: jobs that workers have.
        oldest_pending_age: since the oldest pending job was due; None when there is none.
        tenants: that have pending jobs; 0 where the site has no tenants.
        workers: that serve it.
        draining: further ones that would, but claim nothing; their slots are all taken.
        slots: how many jobs these can run at a time, of all queues that they serve.
        target: how long a job may be pending.
        paused_by: who has paused it.
        pause_reason: as that person has put it.
        paused_for: since then.
    """

    queue_name: str
    is_paused: bool = False
    pending: int = 0
    running: int = 0
    oldest_pending_age: timedelta | None = None
    tenants: int = 0
    workers: int = 0
    draining: int = 0
    slots: int = 0
    target: timedelta = TARGET
    paused_by: str = ""
    pause_reason: str = ""
    paused_for: timedelta | None = None


@dataclass(frozen=True, slots=True)
class QueueWait:
    """How long the oldest pending job of a queue has been due, and how many tenants have some."""

    queue_name: str
    age: timedelta
    tenants: int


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
class UnresponsiveWorker:
    """A worker that has jobs in hand and has missed several heartbeats.

    Attributes:
        running: jobs, by its last heartbeat.
        tenants: whose jobs they are; 0 where the site has no tenants.
        silence: since that heartbeat.
        lease_left: until the last of its leases ends; None where it has none any more.
    """

    worker_id: str
    hostname: str
    pid: int
    running: int
    tenants: int
    silence: timedelta
    lease_left: timedelta | None


@dataclass(frozen=True, slots=True)
class Vitals:
    """Vital signs of a site: workers, maintenance, leases, partitions.

    Attributes:
        workers: with a recent heartbeat.
        leader_id: of maintenance, or None when no process leads.
        expired_leases: that have not been reaped.
        overdue: waiting jobs that should have been staged; a bounded count.
    """

    workers: int
    leader_id: str | None
    expired_leases: int
    overdue: int


@dataclass(frozen=True, slots=True)
class TableSize:
    """The size of a table, or of a partition of the history."""

    name: str
    pages: int


@dataclass(frozen=True, slots=True)
class HeldJobs:
    """Jobs that a breaker holds, or that wait for a limit; a bounded count.

    Attributes:
        name: of the breaker or limit.
        jobs: how many.
        tenants: whose jobs they are; 0 where the site has no tenants. Not counted of limits.
    """

    name: str
    jobs: int
    tenants: int = 0


@dataclass(frozen=True, slots=True)
class UnfinishedJobs:
    """How many jobs of a queue are in a status other than pending and running."""

    queue_name: str
    status: str
    jobs: int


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


@dataclass(frozen=True, slots=True)
class Locker:
    """A session that has locked a job's row, and how long its transaction has been open."""

    pid: int
    application: str
    open_for: timedelta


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


@dataclass(frozen=True, slots=True)
class LimitCapacity:
    """How much room a limit has.

    Attributes:
        seats: how many more may run; None for no bound.
        uses: how many more may begin; None for no bound.
        opens_in: until a use is over that still counts; None where there is none.
        inside: jobs that run, at most 10.
    """

    seats: int | None
    uses: int | None
    opens_in: timedelta | None
    inside: list[JobId]


@dataclass(frozen=True, slots=True)
class TenantCap:
    """How many jobs a tenant may run and does run; ``is_held`` for a move between shards."""

    tenant_id: int
    cap: int
    running: int
    is_held: bool


@dataclass(frozen=True, slots=True)
class ConnectionLimit:
    """The connection limit of the server, the database or the role, and its use."""

    holder: str
    allowed: int
    in_use: int


@dataclass(frozen=True, slots=True)
class SchemaOwner:
    """The schema of the tables, and the role that owns them."""

    schema: str
    owner: str
    is_superuser: bool
    bypasses_policies: bool
    migrations_schema: str | None


def read_schema_owner(connection: Executor) -> SchemaOwner | None:
    """Return where the tables are, and whose. See sql/observe/read_schema_owner.sql."""
    found = fetch_rows(connection, "observe/read_schema_owner", {}, SchemaOwner)
    return found[0] if found else None


def limit_run_time(connection: Executor, *, timeout: str, may_scan: bool = False) -> None:
    """Set statement_timeout for this transaction. See sql/observe/limit_run_time.sql."""
    run(connection, "observe/limit_run_time", {"timeout": timeout, "may_scan": may_scan})


def read_in_time(
    wrapper: BaseDatabaseWrapper, read: Callable[[], T], *, timeout: str, may_scan: bool = False
) -> T | None:
    """Call ``read`` under ``limit_run_time``; return None when a statement takes too long."""
    try:
        # A savepoint where the site has a transaction for each request.
        with transaction.atomic(using=wrapper.alias):
            limit_run_time(wrapper, timeout=timeout, may_scan=may_scan)
            found = read()
            # Takes back the settings; nothing was written.
            transaction.set_rollback(True, using=wrapper.alias)
            return found
    except OperationalError as error:
        if isinstance(error.__cause__, QueryCanceled):
            return None
        raise


def read_table_sizes(connection: Executor) -> list[TableSize]:
    """Return the sizes of the tables of jobs. See sql/observe/read_table_sizes.sql."""
    return fetch_rows(connection, "observe/read_table_sizes", {}, TableSize)


def read_connection_limits(connection: Executor) -> list[ConnectionLimit]:
    """Return the connection limits. See sql/observe/read_connection_limits.sql."""
    return fetch_rows(connection, "observe/read_connection_limits", {}, ConnectionLimit)


def read_backend(connection: Executor) -> int:
    """Return the process id of the server's backend. See sql/observe/read_backend.sql."""
    (pid,) = fetch_values(connection, "observe/read_backend", {})
    return int(pid)


def list_hidden_tables(connection: Executor, tables: Sequence[str]) -> list[str]:
    """Return tables whose rows may be hidden. See sql/observe/list_hidden_tables.sql."""
    return fetch_values(connection, "observe/list_hidden_tables", {"tables": list(tables)})


def count_pending(connection: Executor, *, limit: int) -> int:
    """Return the number of pending jobs, at most ``limit``. See sql/observe/count_pending.sql."""
    (pending,) = fetch_values(connection, "observe/count_pending", {"limit": limit})
    return int(pending)


def read_queues(
    connection: Executor, *, limit: int, silent_after: timedelta, queue: str | None = None
) -> list[QueueState]:
    """Return the state of each queue. See sql/observe/read_queues.sql."""
    params = {"limit": limit, "silent_after": silent_after, "target": TARGET, "only": queue}
    return fetch_rows(connection, "observe/read_queues", params, QueueState)


def read_waits(
    connection: Executor,
    *,
    walked: int,
    queue: str | None = None,
    tenants: Collection[int] | None = None,
) -> list[QueueWait]:
    """Return since when jobs of each queue wait. See sql/observe/read_waits.sql."""
    asked = None if tenants is None else list(tenants)
    params = {"walked": walked, "only": queue, "tenants": asked}
    return fetch_rows(connection, "observe/read_waits", params, QueueWait)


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


def list_unresponsive_workers(
    connection: Executor, *, silent_after: timedelta, limit: int
) -> list[UnresponsiveWorker]:
    """Return the workers that may be dead. See sql/observe/list_unresponsive_workers.sql."""
    params = {"silent_after": silent_after, "limit": limit}
    return fetch_rows(connection, "observe/list_unresponsive_workers", params, UnresponsiveWorker)


def read_vitals(connection: Executor, *, lost_after: timedelta) -> Vitals:
    """Return the vital signs of the site. See sql/observe/read_vitals.sql."""
    (vitals,) = fetch_rows(connection, "observe/read_vitals", {"lost_after": lost_after}, Vitals)
    return vitals


def count_held(connection: Executor, *, limit: int) -> list[HeldJobs]:
    """Return the number of jobs that each breaker holds. See sql/observe/count_held.sql."""
    return fetch_rows(connection, "observe/count_held", {"limit": limit}, HeldJobs)


def count_waiting(connection: Executor, *, limit: int) -> list[HeldJobs]:
    """Return how many jobs wait for each limit. See sql/observe/count_waiting.sql."""
    return fetch_rows(connection, "observe/count_waiting", {"limit": limit}, HeldJobs)


def count_unfinished(connection: Executor, *, waiting: int, blocked: int) -> list[UnfinishedJobs]:
    """Return how many jobs wait or are blocked. See sql/observe/count_unfinished.sql."""
    params = {"waiting": waiting, "blocked": blocked}
    return fetch_rows(connection, "observe/count_unfinished", params, UnfinishedJobs)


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


def find_locker(connection: Executor, job_id: int) -> Locker | None:
    """Return who has locked a job's row. See sql/observe/find_locker.sql."""
    found = fetch_rows(connection, "observe/find_locker", {"job_id": job_id}, Locker)
    return found[0] if found else None


def read_limit_capacity(connection: Executor, gate: str) -> LimitCapacity | None:
    """Return how much room a limit has. See sql/observe/read_limit_capacity.sql."""
    found = fetch_rows(connection, "observe/read_limit_capacity", {"gate": gate}, LimitCapacity)
    return found[0] if found else None


def list_caps(connection: Executor, tenant_ids: Collection[int]) -> list[TenantCap]:
    """Return the caps of those tenants that have one. See sql/observe/list_caps.sql."""
    params = {"tenant_ids": sorted(tenant_ids)}
    return fetch_rows(connection, "observe/list_caps", params, TenantCap) if tenant_ids else []


def find_next_of_group(connection: Executor, gate: str) -> JobId | None:
    """Return the job of a group whose turn it is. See sql/observe/find_next_of_group.sql."""
    found = fetch_values(connection, "observe/find_next_of_group", {"gate": gate})
    return found[0] if found else None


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
