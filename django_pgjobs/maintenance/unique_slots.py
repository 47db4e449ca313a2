"""Schedules of unique jobs: fire a tick only if no unfinished job holds its idempotency key."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any

import psycopg
from psycopg.errors import LockNotAvailable, UniqueViolation

from ..store.execute import JobId
from ..store.schedules import FiredSlot, Firing, find_held_slots, fire_slots


def split_unique(
    connection: psycopg.Connection[Any], firings: Sequence[Firing]
) -> tuple[list[Firing], list[Firing], dict[int, JobId]]:
    """Return the ticks to fire, those that would duplicate a job, and that job by schedule id."""
    if not any(firing.idempotency_key for firing in firings):
        return list(firings), [], {}
    held = {slot.position: slot.job_id for slot in find_held_slots(connection, firings)}
    seen: set[tuple[int, str]] = set()
    parts: tuple[list[Firing], list[Firing]] = ([], [])
    for position, firing in enumerate(firings, 1):
        key = firing.idempotency_key and (firing.schedule_id, firing.idempotency_key)
        parts[position in held or key in seen].append(firing)
        if key:
            seen.add(key)
    return *parts, {firings[position - 1].schedule_id: job for position, job in held.items()}


def fire_unique(
    connection: psycopg.Connection[Any], firings: Sequence[Firing], *, now: datetime | None
) -> list[FiredSlot]:
    """Enqueue the jobs of the given ticks, in the current transaction.

    Maintenance must not wait for other sessions. If one is enqueueing a job with the same key at
    this moment, the scheduled jobs are enqueued without their keys.
    """
    try:
        with connection.transaction():
            return fire_slots(connection, firings, now=now)
    except (LockNotAvailable, UniqueViolation):
        keyless = [replace(firing, idempotency_key=None) for firing in firings]
        return fire_slots(connection, keyless, now=now)
