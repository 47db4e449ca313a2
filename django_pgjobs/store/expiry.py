"""The expiry of retries, which applies only if ``PGJOBS["RETRY_AFTER_EXPIRY"]`` is False."""

from __future__ import annotations

from collections.abc import Collection

from ..conf import get_settings
from .execute import Executor, JobId, execute, fetch_values


def _retries_expire() -> bool:
    return not get_settings().retry_after_expiry


def find_late_retries(connection: Executor, ids: Collection[JobId]) -> list[JobId]:
    """Return the claimed jobs that must not start again."""
    if not (ids and _retries_expire()):
        return []
    return fetch_values(connection, "claim/find_late_retries", {"ids": list(ids)})


def mark_retries(connection: Executor, ids: Collection[JobId]) -> None:
    """Mark the jobs whose retry must start by their expiry, so that producers can tell."""
    if ids and _retries_expire():
        execute(connection, "finish/mark_retries", {"ids": list(ids)})


def expire_retries(connection: Executor, *, limit: int, events: bool = False) -> list[JobId]:
    """Cancel jobs that were not retried in time. With ``events``, make old outbox events dead."""
    if not (events or _retries_expire()):
        return []
    return fetch_values(connection, "maintain/expire_retries", {"limit": limit, "events": events})
