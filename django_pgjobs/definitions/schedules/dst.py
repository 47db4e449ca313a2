"""Daylight saving time (DST): local times that are skipped or repeated.

When clocks go forward, a range of local times does not exist. When they go back, a range occurs
twice, and ``datetime.fold`` (PEP 495) tells the two occurrences apart.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from ...exceptions import InvalidSchedule
from ...parsing import ParseError, parse_time_zone

_SECOND = timedelta(seconds=1)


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


def zone_of(name: object) -> ZoneInfo:
    """Return the time zone called ``name``, or raise InvalidSchedule."""
    try:
        return parse_time_zone(name)
    except ParseError as error:
        raise InvalidSchedule(str(error)) from None


def instant_of(wall: datetime, zone: ZoneInfo, *, fold: int = 0) -> datetime:
    """Convert a local time to UTC. ``fold`` selects the occurrence of a repeated time."""
    return wall.replace(tzinfo=zone, fold=fold).astimezone(UTC)


def change_at(wall: datetime, zone: ZoneInfo) -> ClockChange | None:
    """Return the change that skips or repeats the naive local time ``wall``, if any."""
    one = wall.replace(tzinfo=zone, fold=0, microsecond=0)
    first, second = _offset(one), _offset(one.replace(fold=1))
    if first == second:
        return None
    naive = one.replace(tzinfo=None)
    # In both cases fold 0 means the offset before the change, and fold 1 the one after it.
    earlier, later = sorted((naive - first, naive - second))
    while later - earlier > _SECOND:
        middle = earlier + (later - earlier) // _SECOND // 2 * _SECOND
        if _offset(middle.replace(tzinfo=UTC).astimezone(zone)) == first:
            earlier = middle
        else:
            later = middle
    return ClockChange(later.replace(tzinfo=UTC), first, second)


def _offset(local: datetime) -> timedelta:
    # None only for a datetime without a zone.
    return local.utcoffset() or timedelta(0)
