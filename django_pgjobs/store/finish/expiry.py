"""The expiry of retries: a job that has failed doesn't start over after its ``expires`` time."""

from __future__ import annotations

from collections.abc import Collection

from ..execute import Executor, JobId, execute, fetch_values


def find_late_retries(connection: Executor, ids: Collection[JobId]) -> list[JobId]:
    """Return the claimed jobs that must not start again."""
    if not ids:
        return []
    return fetch_values(connection, "claim/find_late_retries", {"ids": list(ids)})


def mark_retries(connection: Executor, ids: Collection[JobId]) -> None:
    """Mark the jobs whose retry must start by their expiry, so that producers can tell."""
    if ids:
        execute(connection, "finish/mark_retries", {"ids": list(ids)})


def expire_retries(connection: Executor, *, limit: int, events: bool = False) -> list[JobId]:
    """Cancel jobs that were not retried in time. With ``events``, make old outbox events dead."""
    return fetch_values(connection, "maintain/expire_retries", {"limit": limit, "events": events})
