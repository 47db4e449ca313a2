"""Compute the scheduled times of a cron expression or an interval, across DST changes.

croniter only parses the expression and searches naive datetimes. DST is handled here:

- An expression that matches every hour follows elapsed time. It is due whenever the local time
  matches: twice for repeated times, and never for skipped times.
- An expression with specific hours is due once for each matching time. A repeated time is due at
  its first occurrence. Skipped times are due together, at the first instant after the gap.
- An interval follows elapsed time, and ignores the local time.

A *wall* time is a naive local time, as a clock on the wall shows it. A *gap* is the range of wall
times that is skipped when the clocks go forward. ``fold`` is 1 for the second occurrence of a
repeated wall time. A ``Slot`` is a scheduled time, not a worker's slot.
"""

from __future__ import annotations

import copy
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from itertools import islice, takewhile
from typing import Any, Final
from zoneinfo import ZoneInfo

from ..exceptions import InvalidSchedule
from ..parsing import ParseError, parse_time_zone
from .expressions import invalid, read_expression
from .fields import FIELDS
from .intervals import read_interval

#: An arbitrary starting point for checking that an expression is ever due.
_SOME_TIME: Final = datetime(2026, 1, 1)

#: Intervals without a start are counted from here, so that all processes agree on their times.
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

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
class Timetable(ABC):
    """The scheduled times of a normalized expression in a time zone."""

    expression: str
    zone: ZoneInfo

    @abstractmethod
    def next(self, after: datetime) -> Slot:
        """Return the next scheduled time. Raise InvalidSchedule if there is none in 50 years."""

    def slots(self, after: datetime) -> Iterator[Slot]:
        """Yield every scheduled time after ``after``, without end."""
        while True:
            slot = self.next(after)
            yield slot
            after = slot.at

    def latest(
        self, *, after: datetime, until: datetime, limit: int
    ) -> tuple[list[datetime], bool]:
        """Return the last ``limit`` scheduled times in (after, until].

        The second value is False if there are more times than that. The cost is proportional to
        ``limit``, regardless of the length of the range.

        Raises:
            InvalidSchedule: the expression is not due within 50 years.
        """
        times = list(islice(self._times_between(after, until), limit + 1))
        if len(times) <= limit:
            return times, True
        # Search a window at the end, as long as the first results spanned. Double it as needed.
        window = times[-1] - times[0]
        times = []
        while len(times) < limit:
            start = max(after, until - window)
            times = list(deque(self._times_between(start, until), maxlen=limit))
            window *= 2
        return times, False

    def _times_between(self, after: datetime, until: datetime) -> Iterator[datetime]:
        return takewhile(lambda at: at <= until, (slot.at for slot in self.slots(after)))


@dataclass(frozen=True, slots=True, eq=False)
class IntervalTimetable(Timetable):
    """Scheduled times that are ``every`` apart, beginning with ``first``, which is in UTC."""

    every: timedelta
    first: datetime

    def next(self, after: datetime) -> Slot:
        try:
            count = max(0, (after.astimezone(UTC) - self.first) // self.every + 1)
            at = self.first + count * self.every
            return Slot(at, at.astimezone(self.zone).replace(tzinfo=None))
        except OverflowError:
            raise invalid(self.expression, "it is not due again before the year 10000.") from None


@dataclass(frozen=True, slots=True, eq=False)
class CronTimetable(Timetable):
    """The times that match a cron expression. ``is_hourly`` means that it matches every hour."""

    is_hourly: bool
    _cron: Any

    def list_values(self, position: int) -> list[int]:
        """Return the values that a field without L, W or # matches."""
        values = self._cron.expanded[position]
        return list(FIELDS[position].cycle if "*" in values else values)

    def next(self, after: datetime) -> Slot:
        if self.is_hourly:
            return self._next_for_every_hour(after)
        return self._next_for_specific_hours(after)

    def _next_for_specific_hours(self, after: datetime) -> Slot:
        """Return the next time. A repeated one is due once, and a skipped one after the gap."""
        wall, fold, change = self._read_clock(after)
        if change and fold:
            # All repeated times were already due at their first occurrence.
            wall = change.end - _SECOND
        while True:
            wall = self._next_wall(wall)
            change = change_at(wall, self.zone)
            at = change.at if change and change.is_gap else wall_time_to_utc(wall, self.zone)
            if at > after:
                return Slot(at, wall, change)

    def _next_for_every_hour(self, after: datetime) -> Slot:
        """Return the next time. A repeated one is due twice, and a skipped one never."""
        wall, fold, change = self._read_clock(after)
        following = self._next_wall(wall)
        is_in_first_occurrence = not fold
        if change and is_in_first_occurrence and following >= change.end:
            # Nothing more is due before the clocks go back: continue with the repeated times.
            again = self._next_wall(change.first - _SECOND)
            if again < change.end:
                return Slot(wall_time_to_utc(again, self.zone, fold=1), again, change)
        while True:
            # Skip the matches that fall into a gap.
            change = change_at(following, self.zone)
            if change is None or not change.is_gap:
                break
            following = self._next_wall(change.end - _SECOND)
        at = wall_time_to_utc(following, self.zone)
        # If the first occurrence of a repeated time has passed, use the second.
        if at <= after:
            at = wall_time_to_utc(following, self.zone, fold=1)
        return Slot(at, following, change)

    def _read_clock(self, instant: datetime) -> tuple[datetime, int, ClockChange | None]:
        """Return an instant's wall time, its fold, and the DST change that repeats it, if any."""
        local = instant.astimezone(self.zone)
        wall = local.replace(tzinfo=None, fold=0)
        return wall, local.fold, change_at(wall, self.zone)

    def _next_wall(self, wall: datetime) -> datetime:
        return _search(self._cron, self.expression, wall.replace(microsecond=0))


# Thousands of tenants' schedules make the same search in the same second, and croniter is slow.
@lru_cache(maxsize=1024)
def _search(cron: Any, expression: str, wall: datetime) -> datetime:
    from croniter import CroniterError  # noqa: PLC0415

    # Use a copy, because a croniter is stateful and this one is shared between threads.
    try:
        following: datetime = copy.copy(cron).get_next(datetime, start_time=wall)
    except (CroniterError, ValueError, OverflowError):
        problem = "it is never due, because none of its months has such a day."
        raise invalid(expression, problem) from None
    return following


def read_timetable(expression: str, timezone: str | tzinfo) -> Timetable:
    """Parse a cron expression or an interval for an IANA time zone.

    Raises:
        InvalidSchedule: the expression or time zone is invalid, or the expression is never due.
    """
    normalized, zone = read_timing(expression, get_zone(timezone))
    return _build_timetable(normalized, get_zone(zone))


def read_timing(expression: str, timezone: str | tzinfo | None) -> tuple[str, str | None]:
    """Return the expression and the time zone to store. The zone is None if neither names one.

    Raises:
        InvalidSchedule: as for ``read_timetable``, or the two name different zones.
    """
    normalized, zone_in_expression = read_expression(expression)
    zones = [get_zone(name).key for name in (zone_in_expression, timezone) if name is not None]
    if len(set(zones)) > 1:
        problem = f"it names the time zone {zones[0]}, but the schedule's is {zones[1]}."
        raise invalid(expression, f"{problem} Remove one of them.")
    zone = zones[0] if zones else None
    # Settings are not read while jobs are imported. Django validates TIME_ZONE itself.
    _build_timetable(normalized, get_zone(zone or "UTC"))
    return normalized, zone


@lru_cache(maxsize=1024)
def _build_timetable(expression: str, zone: ZoneInfo) -> Timetable:
    if (interval := read_interval(expression)) is not None:
        first = interval.start_at or _EPOCH
        first = first.astimezone(UTC) if first.tzinfo else wall_time_to_utc(first, zone)
        return IntervalTimetable(expression, zone, interval.every, first)
    # croniter is slow to import, and many projects have no cron schedule.
    from croniter import CroniterError, CroniterUnsupportedSyntaxError, croniter  # noqa: PLC0415

    try:
        cron = croniter(expression, _SOME_TIME)
    except CroniterUnsupportedSyntaxError:
        problem = "it mixes plain days of the week with # or L. Use two schedules."
        raise invalid(expression, problem) from None
    except (CroniterError, ValueError, KeyError):
        problem = "the installed version of croniter does not support it. W needs a recent one."
        raise invalid(expression, problem) from None
    hours = cron.expanded[1]
    is_hourly = "*" in hours or len(set(hours)) == _HOURS_OF_A_DAY
    timetable = CronTimetable(expression, zone, is_hourly, cron)
    # This raises if the expression is never due.
    timetable.next(wall_time_to_utc(_SOME_TIME, zone))
    return timetable


# Daylight saving time (DST): local times that are skipped or repeated.
#
# When clocks go forward, a range of local times does not exist. When they go back, a range occurs
# twice, and ``datetime.fold`` (PEP 495) tells the two occurrences apart.


@dataclass(frozen=True, slots=True)
class ClockChange:
    """A change of a time zone's UTC offset.

    Attributes:
        at: the first instant with the new offset, in UTC.
        before: the old offset.
        after: the new offset.
    """

    at: datetime
    before: timedelta
    after: timedelta

    @property
    def is_gap(self) -> bool:
        """Whether clocks go forward, so that times are skipped rather than repeated."""
        return self.after > self.before

    @property
    def first(self) -> datetime:
        """The first wall time that is skipped or repeated."""
        return self.at.replace(tzinfo=None) + min(self.before, self.after)

    @property
    def end(self) -> datetime:
        """The first wall time after those that are skipped or repeated."""
        return self.at.replace(tzinfo=None) + max(self.before, self.after)


def get_zone(name: object) -> ZoneInfo:
    """Return the time zone called ``name``, or raise InvalidSchedule."""
    try:
        return parse_time_zone(name)
    except ParseError as error:
        raise InvalidSchedule(str(error)) from None


def wall_time_to_utc(wall: datetime, zone: ZoneInfo, *, fold: int = 0) -> datetime:
    """Convert a local time to UTC. ``fold`` selects the occurrence of a repeated time."""
    return wall.replace(tzinfo=zone, fold=fold).astimezone(UTC)


def change_at(wall: datetime, zone: ZoneInfo) -> ClockChange | None:
    """Return the change that skips or repeats the naive local time ``wall``, if any."""
    local = wall.replace(tzinfo=zone, fold=0, microsecond=0)
    # For skipped and repeated times alike, fold 0 has the offset before the change.
    before = _offset(local)
    after = _offset(local.replace(fold=1))
    if before == after:
        return None
    naive = local.replace(tzinfo=None)
    # Find the second of the change by binary search.
    earlier, later = sorted((naive - before, naive - after))
    while later - earlier > _SECOND:
        seconds_between = (later - earlier) // _SECOND
        middle = earlier + seconds_between // 2 * _SECOND
        if _offset(middle.replace(tzinfo=UTC).astimezone(zone)) == before:
            earlier = middle
        else:
            later = middle
    return ClockChange(later.replace(tzinfo=UTC), before, after)


def _offset(local: datetime) -> timedelta:
    # None only for a datetime without a zone.
    return local.utcoffset() or timedelta(0)
