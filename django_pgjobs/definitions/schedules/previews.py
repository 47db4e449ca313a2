"""Schedule preview: the next times at which a cron expression is due."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice

from django.utils.translation import gettext as _

from .timetables import Slot, Timetable, read_timetable


@dataclass(frozen=True, slots=True)
class UpcomingSlot:
    """A future slot.

    Attributes:
        at: in the zone of the schedule.
        note: the effect of a change of the clock; empty on an ordinary day.
    """

    at: datetime
    note: str


def preview(
    expression: str, timezone: str, *, count: int = 10, after: datetime | None = None
) -> list[UpcomingSlot]:
    """Return the next times at which a cron expression is due.

    Args:
        expression: five fields, or six with the seconds at the end, or ``@daily`` and the like.
        timezone: IANA name of the zone whose wall clock the expression means.
        count: how many to return.
        after: an aware datetime; now unless given.

    Raises:
        InvalidSchedule: the expression or the zone is invalid, or never due.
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
        text = _(
            "There is no %(time)s on this day: it is due when the clock has been put forward."
        )
    elif not timetable.is_hourly:
        text = _("The clock shows %(time)s twice on this day: it is due the first time.")
    elif slot.at < change.at:
        text = _("The clock shows %(time)s twice on this day: this is the first time.")
    else:
        text = _("The clock shows %(time)s twice on this day: this is the second time.")
    return text % {"time": wall}
