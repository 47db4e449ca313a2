"""Fire cron schedules for every scheduled time in a period."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Final

from django.db.models import Aggregate, Max, Min, Q, QuerySet, TextField
from django.db.models.functions import Cast

from ..conf import get_settings
from ..definitions.registry import registry
from ..definitions.schedules.slots import Defaults
from ..maintenance.cron.scheduler import Scheduler
from ..models import CronSchedule
from ..producer.jobs import JobRequest
from ..shards import shards_in_reach
from ..store.execute import JobId
from ..store.maintenance.upkeep import read_clock
from .session import CallersSession

_ALL: Final = 1_000_000


def fire_schedules(
    rows: QuerySet[CronSchedule], duration: timedelta, *, elapsed: timedelta
) -> tuple[list[JobId], timedelta]:
    """Enqueue a job for each scheduled time within ``duration``, as maintenance would.

    A schedule continues from where earlier calls left it. ``elapsed`` is the part of the duration
    that the clock has already moved by.

    Returns:
        The job ids, and how far the schedules are now ahead of the clock.
    """
    settings = get_settings()
    connection = CallersSession(settings.database).connection
    scheduler = Scheduler(
        registry=registry,
        defaults=Defaults(
            queue=settings.default_queue, max_attempts=settings.default_max_attempts
        ),
        listen=False,
    )
    now = read_clock(connection).now.astimezone(UTC)
    # A schedule that has never been looked at is active since a time on the server's clock.
    left_at = _read_time(rows.exclude(next_run_at=None), Max("active_since"))
    start: datetime = max(now - elapsed, left_at or now - elapsed)
    rows.update(active_since=start, next_run_at=start)
    fired: list[JobId] = []
    with _alone(rows):
        while (due := _read_time(rows, Min("next_run_at"))) and due <= start + duration:
            fired += scheduler.run_once(connection, batch_size=_ALL, now=due).touched
    rows.update(active_since=start + duration)
    return fired, start + duration - now


def _read_time(rows: QuerySet[CronSchedule], aggregate: Aggregate) -> datetime | None:
    # As text: without USE_TZ, the ORM's naive time is ambiguous in the hour that DST repeats.
    text = rows.aggregate(time=Cast(aggregate, TextField()))["time"]
    return None if text is None else datetime.fromisoformat(text).astimezone(UTC)


def find_schedules(schedule: JobRequest[...] | str) -> list[int]:
    """Return the ids of the schedules with a name, or of a job's. Raises LookupError if none."""
    is_meant = (
        Q(name=schedule) if isinstance(schedule, str) else Q(job_name=schedule.definition.name)
    )
    rows = CronSchedule.objects.filter(is_meant, enabled=True, removed_at=None)
    found = [row for alias in shards_in_reach() for row in rows.using(alias)]
    if not found:
        known = ", ".join(CronSchedule.objects.order_by("name").values_list("name", flat=True))
        raise LookupError(
            f"The test database has no active schedule for {schedule!r}. It may be paused, or "
            f"declared after the database was created. Known schedules: {known or 'none'}."
        )
    return [row.pk for row in found]


@contextmanager
def _alone(rows: QuerySet[CronSchedule]) -> Iterator[None]:
    """Temporarily disable all other schedules."""
    others = CronSchedule.objects.filter(enabled=True).exclude(pk__in=rows)
    ids = list(others.values_list("pk", flat=True))
    others.update(enabled=False)
    try:
        yield
    finally:
        CronSchedule.objects.filter(pk__in=ids).update(enabled=True)
