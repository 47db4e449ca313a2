"""Job fields and statuses as the commands print and accept them."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterable
from datetime import datetime
from typing import Any, Final

from ..models import ActiveJob, CompletedJob
from ..states import JobStatus
from .options import Many

#: Columns that can be large. They are read only to show a single job.
LARGE_COLUMNS: Final = ("payload", "meta", "result", "progress", "log", "inspection")

#: Text output uses these names for two stored statuses. JSON keeps the stored values.
_SHOWN_STATUSES: Final = {JobStatus.FAILED.value: "retrying", JobStatus.RETRYABLE.value: "snoozed"}
_STORED_STATUSES: Final = {shown: stored for stored, shown in _SHOWN_STATUSES.items()}


def shown_status(status: str) -> str:
    """Return the name of a stored status in text output."""
    return _SHOWN_STATUSES.get(status, status)


def stored_status(status: str) -> str:
    """Return the stored value for a status given by either name."""
    return _STORED_STATUSES.get(status, status)


def add_status_option(
    parser: ArgumentParser, statuses: Iterable[JobStatus], note: str = ""
) -> None:
    """Add ``--status``, which accepts both names of a status."""
    names = (name for status in statuses for name in (shown_status(status.value), status.value))
    parser.add_argument(
        "--status",
        action=Many,
        type=stored_status,
        choices=list(dict.fromkeys(names)),
        metavar="STATUS",
        help="Only jobs with these statuses: %(choices)s. 'failed' is the stored value of "
        f"'retrying', and 'retryable' that of 'snoozed'. {note}",
    )


def summarize_job(job: ActiveJob | CompletedJob) -> dict[str, Any]:
    """Return a job's summary fields, without its arguments."""
    return {
        "id": job.pk,
        "status": str(job.status),
        "queue": job.queue_name,
        "job": job.job_name,
        "tenant": job.tenant_id,
        "priority": job.priority,
        "attempt": job.attempt,
        "max_attempts": job.max_attempts,
        "worker": job.locked_by,
        "created_at": job.created_at,
        "scheduled_at": job.scheduled_at,
        "started_at": job.started_at,
        "finished_at": getattr(job, "completed_at", None),
    }


def most_relevant_time(job: ActiveJob | CompletedJob) -> tuple[str, datetime]:
    """Return the time that matters most in a job's status, and a word for what it is."""
    if isinstance(job, CompletedJob):
        return "finished", job.completed_at
    if job.status == JobStatus.RUNNING and job.locked_at:
        return "started", job.locked_at
    return "due", job.scheduled_at
