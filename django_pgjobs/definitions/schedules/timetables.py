"""Compute the scheduled times of a cron expression in a time zone, across DST changes.

croniter only parses the expression and searches naive datetimes. DST is handled here:

- An expression that matches every hour follows elapsed time. It is due whenever the local time
  matches: twice for repeated times, and never for skipped times.
- An expression with specific hours is due once for each matching time. A repeated time is due at
  its first occurrence. Skipped times are due together, at the first instant after the gap.
"""

from __future__ import annotations

import copy
import re
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import lru_cache
from itertools import islice, takewhile
from typing import Any, Final
from zoneinfo import ZoneInfo

from croniter import croniter
from croniter.croniter import CroniterError

from ...exceptions import InvalidSchedule
from .dst import ClockChange, change_at, instant_of, zone_of

#: croniter's random fields, such as R or R(0-10). No month or weekday name matches this.
_RANDOM: Final = re.compile(r"\br\b", re.IGNORECASE)

#: An arbitrary starting point for checking that an expression is ever due.
_SOME_TIME: Final = datetime(2026, 1, 1)

_MAX_LENGTH: Final = 500
_MAX_FIELDS: Final = 6
_HOURS_OF_A_DAY: Final = 24
_SECOND: Final = timedelta(seconds=1)


@dataclass(frozen=True, slots=True)
class Slot:
    """One scheduled time of an expression.

    Attributes:
        at: the instant, in UTC.
        wall: the local time that matched. It may be a time that DST skips.
        change: the DST change that skips or repeats this time, if any.
    """

    at: datetime
    wall: datetime
    change: ClockChange | None = None


@dataclass(frozen=True, slots=True, eq=False)
class Timetable:
    """A cron expression in a time zone. ``is_hourly`` means that it matches every hour."""

    expression: str
    zone: ZoneInfo
    is_hourly: bool
    _cron: Any

    def next(self, after: datetime) -> Slot:
        """Return the next scheduled time. Raise InvalidSchedule if there is none in 50 years."""
        return self._next_of_all(after) if self.is_hourly else self._next_of_named(after)

    def slots(self, after: datetime) -> Iterator[Slot]:
        """Yield every scheduled time after ``after``, without end."""
        while True:
            slot = self.next(after)
            yield slot
            after = slot.at

    def latest(
        self, *, after: datetime, until: datetime, limit: int
    ) -> tuple[list[datetime], bool]:
        """Return the last ``limit`` scheduled times in (after, until], and whether that is all.

        The cost is proportional to ``limit``, regardless of the length of the range.

        Raises:
            InvalidSchedule: the expression is not due within 50 years.
        """
        found = list(islice(self._until(after, until), limit + 1))
        if len(found) <= limit:
            return found, True
        # Search a window at the end, as long as the first results spanned. Double it as needed.
        step, found = found[-1] - found[0], []
        while len(found) < limit:
            start = max(after, until - step)
            found = list(deque(self._until(start, until), maxlen=limit))
            step *= 2
        return found, False

    def _until(self, after: datetime, until: datetime) -> Iterator[datetime]:
        return takewhile(lambda at: at <= until, (slot.at for slot in self.slots(after)))

    def _next_of_named(self, after: datetime) -> Slot:
        wall, fold, change = self._read_clock(after)
        if change and fold:
            # All repeated times were already due at their first occurrence.
            wall = change.end - _SECOND
        while True:
            wall = self._next_wall(wall)
            change = change_at(wall, self.zone)
            at = change.at if change and change.is_gap else instant_of(wall, self.zone)
            if at > after:
                return Slot(at, wall, change)

    def _next_of_all(self, after: datetime) -> Slot:
        wall, fold, change = self._read_clock(after)
        following = self._next_wall(wall)
        if change and not fold and following >= change.end:
            # Nothing more is due before the clocks go back: continue with the repeated times.
            again = self._next_wall(change.first - _SECOND)
            if again < change.end:
                return Slot(instant_of(again, self.zone, fold=1), again, change)
        while True:
            change = change_at(following, self.zone)
            if change is None or not change.is_gap:
                break
            following = self._next_wall(change.end - _SECOND)
        at = instant_of(following, self.zone)
        if at <= after:
            at = instant_of(following, self.zone, fold=1)
        return Slot(at, following, change)

    def _read_clock(self, instant: datetime) -> tuple[datetime, int, ClockChange | None]:
        local = instant.astimezone(self.zone)
        wall = local.replace(tzinfo=None, fold=0)
        return wall, local.fold, change_at(wall, self.zone)

    def _next_wall(self, wall: datetime) -> datetime:
        # Use a copy, because a croniter is stateful and this one is shared between threads.
        try:
            following: datetime = copy.copy(self._cron).get_next(datetime, start_time=wall)
        except (CroniterError, ValueError, OverflowError) as error:
            raise _invalid(self.expression, error) from None
        return following


def read_timetable(expression: str, timezone: str) -> Timetable:
    """Parse a cron expression for an IANA time zone.

    Raises:
        InvalidSchedule: the expression or time zone is invalid, or the expression is never due.
    """
    if not isinstance(expression, str):
        raise _invalid(expression, "it must be a string, such as '0 6 * * *'.")
    if len(expression) > _MAX_LENGTH:
        raise _invalid(expression[:20] + "…", f"it has more than {_MAX_LENGTH} characters.")
    if _RANDOM.search(expression):
        raise _invalid(expression, "random fields (R) are not allowed. Use jitter instead.")
    return _read(expression, zone_of(timezone))


@lru_cache(maxsize=1024)
def _read(expression: str, zone: ZoneInfo) -> Timetable:
    if not expression.isascii():
        # Some croniter versions accept non-ASCII digits.
        raise _invalid(expression, "it has characters that are not ASCII.")
    if len(expression.split()) > _MAX_FIELDS:
        raise _invalid(expression, "it has more than six fields.")
    try:
        cron = croniter(expression, _SOME_TIME)
    except (CroniterError, ValueError, KeyError) as error:
        raise _invalid(expression, error) from None
    hours = cron.expanded[1]
    is_hourly = "*" in hours or len(set(hours)) == _HOURS_OF_A_DAY
    timetable = Timetable(expression, zone, is_hourly, cron)
    timetable.next(instant_of(_SOME_TIME, zone))
    return timetable


def _invalid(expression: str, problem: object) -> InvalidSchedule:
    return InvalidSchedule(f"The cron expression {expression!r} is invalid: {problem}")
