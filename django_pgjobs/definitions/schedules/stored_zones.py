"""Look up a schedule's time zone for a job that was enqueued without it."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from django.core.exceptions import SynchronousOnlyOperation
from django.db import connections

from ...conf import get_settings
from ...store.schedules import find_timezone


def read_stored_zone(schedule: str, tenant_id: int, shard: str | None) -> str:
    """Return the name of a schedule's time zone, also in async code.

    Raises:
        LookupError: the schedule doesn't exist. A guess could silently give the wrong date.
    """
    alias = shard or get_settings().database
    try:
        zone = find_timezone(connections[alias], schedule, tenant_id)
    except SynchronousOnlyOperation:
        # This blocks the event loop for one query, which only jobs from before an upgrade need.
        with ThreadPoolExecutor(max_workers=1) as thread:
            zone = thread.submit(_find_and_disconnect, alias, schedule, tenant_id).result()
    if zone is None:
        raise LookupError(
            f"The time zone of schedule {schedule!r} is unknown: it wasn't stored with this job, "
            "and the schedule no longer exists. Create the schedule again, or cancel the job."
        )
    return zone


def _find_and_disconnect(alias: str, schedule: str, tenant_id: int) -> str | None:
    try:
        return find_timezone(connections[alias], schedule, tenant_id)
    finally:
        connections[alias].close()
