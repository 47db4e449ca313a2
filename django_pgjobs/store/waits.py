"""Wake the workflows that wait for other jobs."""

from __future__ import annotations

from collections.abc import Iterable

from .connections.arrays import bigints
from .execute import Executor, fetch_values


def resume_waiters(connection: Executor, ids: Iterable[int]) -> list[str]:
    """Resume waiters, and return their queues. See sql/steps/resume_waiters.sql."""
    return fetch_values(connection, "steps/resume_waiters", {"ids": bigints(ids)})
