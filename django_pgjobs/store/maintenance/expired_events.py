"""The outbox events that are dead because they weren't delivered in time."""

from __future__ import annotations

from dataclasses import dataclass

from ..execute import Executor, JobId, fetch_rows
from .upkeep import ReapedAttempt


@dataclass(frozen=True, slots=True)
class ExpiredEvent(ReapedAttempt):
    """An outbox event that is dead because it is too old. Its ``worker_id`` is empty."""

    is_customers_fault: bool


def list_expired_events(connection: Executor, ids: list[JobId]) -> list[ExpiredEvent]:
    """Describe the events that ``expire_retries`` has just made dead."""
    return fetch_rows(connection, "maintain/list_expired_events", {"ids": ids}, ExpiredEvent)
