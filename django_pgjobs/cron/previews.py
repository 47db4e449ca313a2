"""Schedule preview: the next times at which a cron expression is due."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, date, datetime, tzinfo
from itertools import islice
from typing import Final

from django.conf import settings

from ..exceptions import InvalidSchedule
from ..parsing import short_repr
from ..utils.translation import gettext as _
from .dates import read_date, read_schedule_times
from .mistakes import find_mistakes
from .timetables import CronTimetable, Slot, Timetable, read_timing

MAX_COUNT: Final = 10_000


@dataclass(frozen=True, slots=True)
class UpcomingSlot:
    """A future scheduled time.

    Attributes:
        at: the time, in the schedule's time zone.
        note: how a DST change affects this run. Empty on an ordinary day.
        warning: why the expression looks like a mistake, or empty. The same for all its times.
    """

    at: datetime
    note: str
    warning: str = ""


def preview(
    expression: str,
    timezone: str | tzinfo | None = None,
    *,
    count: int = 10,
    after: datetime | None = None,
    start_at: date | str | None = None,
    end_at: date | str | None = None,
) -> list[UpcomingSlot]:
    """Return the next times at which a cron expression or an interval is due.

    Args:
        expression: five fields, six with seconds last, a shortcut such as ``@daily``, or an
            interval such as ``@every 90m``.
        timezone: the IANA time zone of the expression. Defaults to ``TIME_ZONE``.
        count: how many times to return, at most 10,000.
        after: an aware datetime to start from. Defaults to now.
        start_at: leave out earlier times. A naive datetime is in ``timezone``.
        end_at: leave out later times, so that there may be fewer than ``count``.

    Raises:
        InvalidSchedule: a value is invalid, or the expression is never due.
    """
    if not (isinstance(count, int) and 0 <= count <= MAX_COUNT):
        raise InvalidSchedule(f"A preview has 0 to {MAX_COUNT:,} times, not {short_repr(count)}.")
    normalized, zone = read_timing(expression, timezone)
    dates = read_date("start_at", start_at, zone), read_date("end_at", end_at, zone)
    times = read_schedule_times(normalized, zone or settings.TIME_ZONE, *dates)
    timetable = times.timetable
    warning = " ".join(find_mistakes(normalized))
    return [
        UpcomingSlot(slot.at.astimezone(timetable.zone), _note(timetable, slot), warning)
        for slot in islice(times.slots(after or datetime.now(UTC)), count)
    ]


def _note(timetable: Timetable, slot: Slot) -> str:
    change = slot.change
    if change is None or not isinstance(timetable, CronTimetable):
        return ""
    wall = slot.wall.time().isoformat("auto" if slot.wall.second else "minutes")
    if change.is_gap:
        text = _("%(time)s is skipped on this day (DST). Runs right after the clocks go forward.")
    elif not timetable.is_hourly:
        text = _("%(time)s occurs twice on this day (DST). Runs only the first time.")
    elif slot.at < change.at:
        text = _("%(time)s occurs twice on this day (DST). This is the first time.")
    else:
        text = _("%(time)s occurs twice on this day (DST). This is the second time.")
    return text % {"time": wall}
