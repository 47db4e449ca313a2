"""The expiry of retries. Without ``PGJOBS["RETRY_AFTER_EXPIRY"] = False``, they have none."""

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
    """Show producers which retries can expire."""
    if ids and _retries_expire():
        execute(connection, "finish/mark_retries", {"ids": list(ids)})


def expire_retries(connection: Executor, *, limit: int, events: bool = False) -> list[JobId]:
    """Cancel jobs that were not retried in time. Or make the ``events`` dead that are too old."""
    if not (events or _retries_expire()):
        return []
    return fetch_values(connection, "maintain/expire_retries", {"limit": limit, "events": events})
