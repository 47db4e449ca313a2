"""Interval schedules, which are stored in place of a cron expression: ``@every 1h30m``."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from ..parsing import ParseError, parse_duration
from .fields import CronError

_EVERY: Final = re.compile(
    r"@?every (?P<every>.+?)(?: from (?P<start>.+))?|rate ?\((?P<rate>.+)\)", re.IGNORECASE
)
_UNITS: Final = {"d": 86_400, "h": 3_600, "m": 60, "s": 1}
_SECOND: Final = timedelta(seconds=1)
_LONGEST: Final = timedelta(days=3_660)
START_YEARS: Final = range(1970, 3000)


@dataclass(frozen=True, slots=True)
class Interval:
    """A fixed time between runs. ``str()`` gives the text to store.

    Attributes:
        every: the time between two runs.
        start_at: the first run, if given. A naive one is in the schedule's time zone.

    Raises:
        CronError: a value is out of range.
    """

    every: timedelta
    start_at: datetime | None = None

    def __post_init__(self) -> None:
        if not _SECOND <= self.every <= _LONGEST or self.every % _SECOND:
            raise CronError(
                "an interval must be a whole number of seconds, from one second to ten years, "
                f"not {self.every}."
            )
        if self.start_at is not None and self.start_at.year not in START_YEARS:
            raise CronError(f"the start must be in the years 1970 to 2999, not {self.start_at}.")

    def __str__(self) -> str:
        text = "@every "
        rest = self.every // _SECOND
        for unit, seconds in _UNITS.items():
            count, rest = divmod(rest, seconds)
            if count:
                text += f"{count}{unit}"
        if self.start_at is None:
            return text
        return f"{text} from {self.start_at.isoformat(timespec='seconds')}"


def read_interval(text: str) -> Interval | None:
    """Read ``@every 5m [from TIME]`` or ``rate(5 minutes)``. Return None for any other text.

    Raises:
        CronError: the interval or its start is invalid.
    """
    match = _EVERY.fullmatch(text)
    if match is None:
        return None
    duration = match["every"] or match["rate"]
    if not re.search(r"\d.*[a-z]", duration, re.IGNORECASE):
        raise CronError("an interval needs a number and a unit, such as '@every 5 minutes'.")
    try:
        every = parse_duration(duration)
    except ParseError as error:
        raise CronError(str(error)) from None
    return Interval(every, read_start(match["start"]) if match["start"] else None)


def read_start(text: str) -> datetime:
    """Read the first run of an interval, or raise CronError."""
    # Not parse_datetime: the text is stored, so it must not depend on today's date or a zone.
    if re.fullmatch(r"\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d)?(Z|[+-]\d\d:\d\d)?)?", text.upper()):
        with suppress(ValueError):
            return datetime.fromisoformat(text.upper())
    raise CronError(f"the start must be a time such as 2027-01-04 09:00, not {text!r}.")
