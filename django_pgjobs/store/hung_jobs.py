"""Statements for hung jobs: request and store their stack and log, and end their sessions."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

from .execute import Executor, FenceToken, JobId, WorkerId, execute, fetch_values
from .monitoring.jobs import comment_of


def request_inspection(
    connection: Executor, job_id: int, *, duration: timedelta
) -> datetime | None:
    """Ask for a job's stack and log. See sql/administer/request_inspection.sql."""
    params = {"job_id": job_id, "duration": duration}
    return next(iter(fetch_values(connection, "administer/request_inspection", params)), None)


def report_inspection(
    connection: Executor,
    attempt: tuple[JobId, FenceToken],
    inspection: Mapping[str, Any],
    *,
    worker_id: WorkerId,
) -> None:
    """Store a job's stack and log. See sql/finish/report_inspection.sql."""
    job_id, fence_token = attempt
    params = {
        "job_id": job_id,
        "fence_token": fence_token,
        "worker_id": worker_id,
        "inspection": json.dumps(inspection),
    }
    execute(connection, "finish/report_inspection", params)


def end_sessions(connection: Executor, job_id: int, *, since: datetime) -> None:
    """End the queries and transactions of a handler. See sql/administer/end_sessions.sql."""
    params = {"comment": comment_of(job_id), "since": since}
    execute(connection, "administer/end_sessions", params)
