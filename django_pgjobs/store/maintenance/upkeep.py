"""Maintenance statements: reap leases, expire jobs, track workers, elect a leader."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from ...states import FREE_SHUTDOWNS, KILLED_WHILE_STOPPING, JobStatus
from ..execute import (
    Executor,
    JobId,
    LastResult,
    WorkerId,
    execute,
    fetch_rows,
    fetch_values,
    poll,
    run,
)
from ..finish.expiry import mark_retries
from ..finish.finishing import cancel_late_next_runs


@dataclass(frozen=True, slots=True)
class ReapedAttempt:
    """An attempt whose lease had expired, and its job's new status."""

    id: JobId
    job_name: str
    queue_name: str
    worker_id: WorkerId
    attempt: int
    status: JobStatus


@dataclass(frozen=True, slots=True)
class ServerClock:
    """The server's clock and uptime."""

    now: datetime
    uptime: timedelta


def reap_leases(
    connection: Executor,
    *,
    limit: int,
    backoff_base: timedelta,
    backoff_cap: timedelta,
    has_shards: bool = False,
    silence: timedelta | None = None,
    now: datetime | None = None,
) -> list[ReapedAttempt]:
    """End up to ``limit`` attempts whose lease has expired, and retry or finish their jobs.

    Args:
        has_shards: the workers may also have been running jobs that this database can't see.
        silence: a killed worker was last seen at least this long before its leases expire. None
            means any time.
    """
    params = {
        "limit": limit,
        "backoff_base": backoff_base,
        "backoff_cap": backoff_cap,
        "has_shards": has_shards,
        "silence": silence,
        # How often a job without progress may be killed in a shutdown before its attempts count,
        # and the prefix of the fingerprint that such attempts get.
        "shutdowns": FREE_SHUTDOWNS,
        "fingerprint": KILLED_WHILE_STOPPING,
        "now": now,
    }
    reaped = []
    for *columns, next_run_ids in run(connection, "maintain/reap_leases", params):
        attempt = ReapedAttempt(*columns)
        reaped.append(attempt)
        # The job was being cancelled, so also cancel the next runs that its handler has enqueued.
        if next_run_ids:
            cancel_late_next_runs(connection, attempt.id, next_run_ids)
    # If a retry must start before its job expires, note that in the meta, for producers.
    mark_retries(connection, [attempt.id for attempt in reaped])
    return reaped


def grant_grace(
    connection: Executor, *, grace: timedelta, now: datetime | None = None
) -> list[JobId]:
    """Extend every running lease to at least ``grace``."""
    return fetch_values(connection, "maintain/grant_grace", {"grace": grace, "now": now})


def list_expiring_leases(connection: Executor, *, by: datetime) -> list[JobId]:
    """Return the jobs whose lease ends by then."""
    return fetch_values(connection, "maintain/list_expiring_leases", {"by": by})


def record_reaper_run(connection: Executor, *, at: datetime) -> None:
    """Store when the reaper last ran."""
    execute(connection, "maintain/record_reaper_run", {"at": at})


def read_reaper_run(connection: Executor) -> datetime | None:
    """Return when the reaper last ran, if known."""
    return next(iter(fetch_values(connection, "maintain/read_reaper_run", {})), None)


def read_clock(connection: Executor) -> ServerClock:
    """Return the server's clock."""
    (clock,) = fetch_rows(connection, "maintain/read_clock", {}, ServerClock)
    return clock


def expire_jobs(connection: Executor, *, limit: int, now: datetime | None = None) -> list[JobId]:
    """Cancel jobs not started in time."""
    return fetch_values(connection, "maintain/expire_jobs", {"limit": limit, "now": now})


def take_leadership(connection: Executor, *, name: str, leader_id: str, term: timedelta) -> bool:
    """Acquire or renew leadership; return whether this process is the leader."""
    params = {"name": name, "leader_id": leader_id, "term": term}
    return bool(fetch_values(connection, "maintain/take_leadership", params))


def end_pauses(connection: Executor) -> list[str]:
    """Resume queues whose pause has expired."""
    return fetch_values(connection, "maintain/end_pauses", {})


def resign_leadership(connection: Executor, *, name: str, leader_id: str) -> None:
    """Give up leadership, so that a standby takes over."""
    execute(connection, "maintain/resign_leadership", {"name": name, "leader_id": leader_id})


def record_worker(
    connection: Executor,
    *,
    worker_id: WorkerId,
    hostname: str,
    pid: int,
    queues: Sequence[str],
    concurrency: int,
    running: int,
    slots: Mapping[str, Mapping[str, int]] | None = None,
    channel: str | None = None,
    release: str = "",
    memory_bytes: int = 0,
    is_draining: bool = False,
) -> bool:
    """Record that a worker is alive; return whether it should drain.

    Args:
        running: the number of its attempts in flight.
        slots: for each queue, the numbers of ``all`` and of ``free`` slots.
        channel: the channel that it listens on, if any.
        is_draining: the result of its last call, which is restored if a server crash has emptied
            the table.
    """
    params = {
        "worker_id": worker_id,
        "hostname": hostname,
        "pid": pid,
        "queues": list(queues),
        "concurrency": concurrency,
        "running": running,
        "slots": json.dumps(slots or {}),
        "channel": channel,
        "release": release,
        "memory_bytes": memory_bytes,
        "is_draining": is_draining,
    }
    return bool(fetch_values(connection, "maintain/record_worker", params)[0])


def mark_stopping(connection: Executor, *, worker_id: WorkerId) -> None:
    """Record that a worker was told to stop."""
    execute(connection, "maintain/mark_stopping", {"worker_id": worker_id})


def delete_worker(connection: Executor, *, worker_id: WorkerId) -> None:
    """Remove a stopping worker from the list."""
    execute(connection, "maintain/delete_worker", {"worker_id": worker_id})


def delete_lost_workers(connection: Executor, *, lost_after: timedelta) -> list[WorkerId]:
    """Remove workers without a heartbeat."""
    return fetch_values(connection, "maintain/delete_lost_workers", {"lost_after": lost_after})


def lock_old_history_of_queue(
    connection: Executor, queue: str, *, retention: timedelta, limit: int
) -> list[JobId]:
    """Lock the finished jobs of a queue that are past its retention period."""
    params = {"queue": queue, "retention": retention, "limit": limit}
    return fetch_values(connection, "maintain/lock_old_history_of_queue", params)


def lock_old_history_of_job(
    connection: Executor, job_name: str, *, retention: timedelta, limit: int
) -> list[JobId]:
    """Lock the finished jobs with one name that are past its retention period."""
    params = {"job_name": job_name, "retention": retention, "limit": limit}
    return fetch_values(connection, "maintain/lock_old_history_of_job", params)


def lock_old_successes(
    connection: Executor, job_name: str, *, retention: timedelta, limit: int
) -> list[JobId]:
    """Lock completed jobs that are past their retention."""
    params = {"job_name": job_name, "retention": retention, "limit": limit}
    return fetch_values(connection, "maintain/lock_old_successes", params)


def lock_expired_history(connection: Executor, *, retention: timedelta, limit: int) -> list[JobId]:
    """Lock the finished jobs that are past the global retention period."""
    params = {"retention": retention, "limit": limit}
    return fetch_values(connection, "maintain/lock_expired_history", params)


def find_maintenance_work(
    connection: Executor, last: LastResult | None = None
) -> list[tuple[str, bool, str | None]]:
    """Return each service, whether it may have work, and a mark that changes with its work."""
    return poll(connection, "maintain/find_maintenance_work", last or LastResult())
