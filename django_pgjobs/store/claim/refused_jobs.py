"""The statements with which an idle worker stages the jobs that other workers have refused.

A worker *refuses* a job that it can't run, such as one whose name it doesn't know during a deploy.
The job is requeued with a delay. A worker that can run it *stages* it, which makes it pending
without waiting for that delay to end.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import psycopg

from ..connections.stateless import literal_cursor
from ..execute import Executor, JobId, fetch_values
from ..sql import statement


@dataclass(frozen=True, slots=True)
class RefusedJob:
    """A waiting job that a worker couldn't run, with that attempt's end time and fingerprint."""

    id: JobId
    queue_name: str
    job_name: str
    claims: int
    scheduled_at: datetime
    refused_at: datetime
    fingerprint: str


def list_next_refused_jobs(
    connection: psycopg.Connection[Any],
    *,
    fingerprint: str,
    since: datetime,
    limited: Collection[str],
    walked: int,
) -> list[RefusedJob]:
    """Return the refused jobs among the ``walked`` waiting jobs that are due soonest.

    Args:
        fingerprint: how the fingerprints of refused attempts begin.
        since: leave out the attempts that ended before this, whose backoff is over.
        limited: leave out the jobs that have had free retries with these causes.
    """
    params = {
        "fingerprint": fingerprint,
        "since": since,
        "limited": list(limited),
        "walked": walked,
    }
    with literal_cursor(connection) as cursor:
        cursor.execute(statement("claim/list_next_refused_jobs"), params)
        return [RefusedJob(*row) for row in cursor.fetchall()]


def stage_refused_jobs(connection: Executor, jobs: Sequence[RefusedJob]) -> list[str]:
    """Make jobs pending unless they have changed, and return the queue of each."""
    if not jobs:
        return []
    params = {
        "ids": [job.id for job in jobs],
        "scheduled_ats": [job.scheduled_at for job in jobs],
    }
    return fetch_values(connection, "claim/stage_refused_jobs", params)
