"""Whose jobs fill the workers' slots, and how much mail waits for one."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

from ..execute import Executor, fetch_rows, fetch_value


@dataclass(frozen=True, slots=True)
class SlotHolder:
    """The running jobs of one tenant that have the same name and queue."""

    tenant_id: int
    job_name: str
    queue_name: str
    jobs: int


def list_slot_holders(
    connection: Executor, queue: str, *, unresponsive_after: timedelta, limit: int
) -> list[SlotHolder]:
    """Return what the workers of a queue are running, in any queue, the largest group first."""
    params = {"queue": queue, "unresponsive_after": unresponsive_after, "limit": limit}
    return fetch_rows(connection, "observe/list_slot_holders", params, SlotHolder)


def count_late_emails(connection: Executor, queue: str, *, after: timedelta, limit: int) -> int:
    """Return how many of a queue's pending emails have been due for longer than ``after``."""
    params = {"queue": queue, "after": after, "limit": limit}
    return int(fetch_value(connection, "observe/count_late_emails", params))
