"""Whose jobs fill the workers' slots."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

from ..execute import Executor, fetch_rows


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
