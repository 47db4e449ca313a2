"""Statements for the pauses of job names and tenants."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta

from ..execute import Executor, execute, fetch_rows, fetch_values


@dataclass(frozen=True, slots=True)
class JobPauseState:
    """A paused job name. ``resumes_in`` is None if it has to be resumed manually."""

    job_name: str
    job_names: Sequence[str]
    paused_by: str
    pause_reason: str
    paused_for: timedelta
    resumes_in: timedelta | None


def read_job_pauses(connection: Executor) -> list[JobPauseState]:
    """Return the paused job names."""
    return fetch_rows(connection, "job_names/read_job_pauses", {}, JobPauseState)


def end_job_pauses(connection: Executor) -> list[str]:
    """Delete expired pauses; return their job names."""
    return fetch_values(connection, "job_names/end_job_pauses", {})


def release_resumed_jobs(connection: Executor, *, limit: int) -> list[str]:
    """Unblock the jobs whose pause has ended; return their queues."""
    return fetch_values(connection, "job_names/release_resumed_jobs", {"limit": limit})


def end_tenant_pauses(connection: Executor) -> list[str]:
    """Resume the tenants whose pause has expired; return their ids as text."""
    return fetch_values(connection, "maintain/end_tenant_pauses", {})


def extend_job_pauses(connection: Executor, aliases: str) -> None:
    """Keep renamed jobs paused."""
    if aliases != "{}":
        execute(connection, "job_names/extend_job_pauses", {"aliases": aliases})
