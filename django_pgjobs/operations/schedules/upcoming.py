"""The next scheduled times of a stored schedule."""

from __future__ import annotations

from datetime import UTC, datetime

from ...cron.previews import UpcomingSlot, preview
from ...cron.timetables import get_zone
from ...exceptions import InvalidSchedule
from ...models import CronSchedule


def is_active(schedule: CronSchedule) -> bool:
    """Return whether a schedule is neither paused, removed from the code, nor ended."""
    return schedule.enabled and schedule.removed_at is None and not schedule.has_ended


def list_upcoming(
    schedule: CronSchedule, count: int, after: datetime | None = None
) -> list[UpcomingSlot]:
    """Return a schedule's next times within its dates, or raise InvalidSchedule."""
    start_at, end_at = schedule.dates
    return preview(
        schedule.cron_expression,
        schedule.timezone,
        count=count,
        after=after,
        start_at=start_at,
        end_at=end_at,
    )


def local_dates(schedule: CronSchedule) -> list[datetime | None]:
    """Return a schedule's start and end in its time zone, or in UTC if that is invalid."""
    try:
        return [date and date.astimezone(get_zone(schedule.timezone)) for date in schedule.dates]
    except InvalidSchedule:
        return [date and date.astimezone(UTC) for date in schedule.dates]
