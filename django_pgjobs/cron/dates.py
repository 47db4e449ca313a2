"""Start and end dates: which of an expression's times a schedule has."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from itertools import takewhile
from typing import Final

from django.conf import settings

from ..exceptions import InvalidSchedule
from ..parsing import ParseError
from ..parsing.datetimes import parse_absolute_time
from ..utils.translation import gettext as _
from .fields import CronError
from .intervals import START_YEARS, read_start
from .timetables import Slot, Timetable, get_zone, read_timetable, wall_time_to_utc

_MICROSECOND: Final = timedelta(microseconds=1)
_END_OF_DAY: Final = time(23, 59, 59)


@dataclass(frozen=True, slots=True)
class ScheduleTimes:
    """The times of a timetable from ``start_at`` to ``end_at``. Both are included, and aware."""

    timetable: Timetable
    start_at: datetime | None = None
    end_at: datetime | None = None

    def next(self, after: datetime) -> Slot | None:
        """Return the next scheduled time, or None if the schedule has ended."""
        return next(self.slots(after), None)

    def slots(self, after: datetime) -> Iterator[Slot]:
        """Yield every scheduled time after ``after``."""
        slots = self.timetable.slots(self._not_before_start(after))
        return takewhile(lambda slot: self.end_at is None or slot.at <= self.end_at, slots)

    def latest(
        self, *, after: datetime, until: datetime, limit: int
    ) -> tuple[list[datetime], bool]:
        """Return the last ``limit`` scheduled times in (after, until], as ``Timetable`` does."""
        until = min(until, self.end_at or until)
        return self.timetable.latest(after=self._not_before_start(after), until=until, limit=limit)

    def _not_before_start(self, after: datetime) -> datetime:
        return after if self.start_at is None else max(after, self.start_at - _MICROSECOND)


def read_schedule_times(
    expression: str,
    timezone: str | tzinfo,
    start_at: datetime | None = None,
    end_at: datetime | None = None,
) -> ScheduleTimes:
    """Return the times that a schedule has within its dates. A naive date is in ``timezone``.

    Raises:
        InvalidSchedule: the expression or time zone is invalid, or the expression is never due.
    """
    timetable = read_timetable(expression, timezone)
    return ScheduleTimes(timetable, in_utc(start_at, timezone), in_utc(end_at, timezone))


def in_utc(value: datetime | None, timezone: str | tzinfo) -> datetime | None:
    """Convert a date to UTC. A naive one is in ``timezone``."""
    if value is None:
        return None
    return value.astimezone(UTC) if value.tzinfo else wall_time_to_utc(value, get_zone(timezone))


def read_date(name: str, value: object, timezone: str | None) -> datetime | None:
    """Read the option ``start_at`` or ``end_at``. A day without a time is included as a whole.

    Raises:
        InvalidSchedule: it is no time, a relative one, or out of range.
    """
    if isinstance(value, str):
        value = _parse(name, value, timezone) if value.strip() else None
    if isinstance(value, date) and not isinstance(value, datetime):
        value = datetime.combine(value, _END_OF_DAY if name == "end_at" else time())
    if value is None:
        return None
    if not isinstance(value, datetime):
        raise InvalidSchedule(f"{name} must be a datetime, not {value!r}.")
    if value.year not in START_YEARS:
        raise InvalidSchedule(f"{name} must be in the years 1970 to 2999, not {value}.")
    return value


def warn_of_past_end(end_at: datetime | None) -> list[str]:
    """Return a warning for a person who has entered an aware end that has passed."""
    if end_at is None or end_at >= datetime.now(UTC):
        return []
    return [_("The end date is in the past, so the schedule has no upcoming runs.")]


def _parse(name: str, text: str, timezone: str | None) -> date:
    with suppress(CronError):
        parsed = read_start(text)
        return parsed if ":" in text else parsed.date()
    try:
        # A relative time would move with each deploy, so a schedule might never start or end.
        return parse_absolute_time(text, get_zone(timezone or settings.TIME_ZONE))
    except ParseError as error:
        raise InvalidSchedule(
            f"{name} must be an absolute time such as 2027-01-04 09:00: {error}"
        ) from None
