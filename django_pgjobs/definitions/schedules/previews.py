"""Schedule preview: the next times at which a cron expression is due."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice

from django.utils.translation import gettext as _

from .timetables import Slot, Timetable, read_timetable


@dataclass(frozen=True, slots=True)
class UpcomingSlot:
    """A future scheduled time.

    Attributes:
        at: the time, in the schedule's time zone.
        note: how a DST change affects this run. Empty on an ordinary day.
    """

    at: datetime
    note: str


def preview(
    expression: str, timezone: str, *, count: int = 10, after: datetime | None = None
) -> list[UpcomingSlot]:
    """Return the next times at which a cron expression is due.

    Args:
        expression: five fields, six with seconds last, or a shortcut such as ``@daily``.
        timezone: the IANA time zone of the expression.
        count: how many times to return.
        after: an aware datetime to start from. Defaults to now.

    Raises:
        InvalidSchedule: the expression or time zone is invalid, or the expression is never due.
    """
    timetable = read_timetable(expression, timezone)
    slots = islice(timetable.slots(after or datetime.now(UTC)), count)
    return [
        UpcomingSlot(slot.at.astimezone(timetable.zone), _note(timetable, slot)) for slot in slots
    ]


def _note(timetable: Timetable, slot: Slot) -> str:
    change = slot.change
    if change is None:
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
