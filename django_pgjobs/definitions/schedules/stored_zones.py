"""Look up a schedule's time zone for a job that was enqueued without it."""

from __future__ import annotations

from django.db import connections

from ...conf import get_settings
from ...store.connections.blocking import read_blocking
from ...store.schedules import find_timezone


def read_stored_zone(schedule: str, tenant_id: int, shard: str | None) -> str:
    """Return the name of a schedule's time zone, also in async code.

    Raises:
        LookupError: the schedule doesn't exist. A guess could silently give the wrong date.
    """
    alias = shard or get_settings().database
    zone = read_blocking(lambda: find_timezone(connections[alias], schedule, tenant_id))
    if zone is None:
        raise LookupError(
            f"The time zone of schedule {schedule!r} is unknown: it wasn't stored with this job, "
            "and the schedule no longer exists. Create the schedule again, or cancel the job."
        )
    return zone
