"""Statements for hung jobs: request and store their stack and log, and end their sessions."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from ..connections.pgpool import PGPOOL_COMMENT
from ..execute import Executor, FenceToken, JobId, WorkerId, execute, fetch_rows, fetch_values
from ..monitoring.jobs import job_query_comment


def request_inspection(
    connection: Executor, job_id: int, *, duration: timedelta
) -> datetime | None:
    """Ask a job's worker to keep storing its stack and log for ``duration``.

    Return the time of the request, or None if the job isn't running or its row is locked.
    """
    params = {"job_id": job_id, "duration": duration}
    return next(iter(fetch_values(connection, "administer/request_inspection", params)), None)


def report_inspection(
    connection: Executor,
    attempt: tuple[JobId, FenceToken],
    inspection: Mapping[str, Any],
    *,
    worker_id: WorkerId,
) -> None:
    """Store a job's stack and log."""
    job_id, fence_token = attempt
    params = {
        "job_id": job_id,
        "fence_token": fence_token,
        "worker_id": worker_id,
        "inspection": json.dumps(inspection),
    }
    execute(connection, "finish/report_inspection", params)


@dataclass(frozen=True, slots=True)
class BusySession:
    """A session in which a handler has a query or a transaction."""

    pid: int
    is_cancelled: bool
    is_in_transaction: bool


def cancel_job_queries(connection: Executor, job_id: int, *, since: datetime) -> list[BusySession]:
    """Cancel the queries of a handler whose attempt began at ``since``. Return busy sessions."""
    refresh_activity(connection)
    params = {"comment": job_query_comment(job_id), "since": since}
    return fetch_rows(connection, "administer/cancel_job_queries", params, BusySession)


def end_sessions(connection: Executor, job_id: int, pids: list[int]) -> None:
    """Terminate those of a handler's sessions in ``pids`` that are still in a transaction."""
    refresh_activity(connection)
    params = {"pids": pids, "comment": job_query_comment(job_id), "pgpool_comment": PGPOOL_COMMENT}
    execute(connection, "administer/end_sessions", params)


def refresh_activity(connection: Executor) -> None:
    """Let this transaction see the current ``pg_stat_activity``, not what it first read."""
    execute(connection, "administer/refresh_activity", {})
