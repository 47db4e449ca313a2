"""The Retry-After header. It comes from a server, so an invalid one is not an error."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from math import isfinite
from typing import Final

from .durations import UNIX_TIMES, parse_duration
from .errors import clean_text

#: The longest wait that one header can impose on a job.
_LONGEST: Final = timedelta(hours=1)


def parse_retry_after(value: object) -> timedelta | None:
    """Return how long to wait, from zero to an hour, or None if ``value`` is invalid."""
    text = clean_text(value.decode("latin-1") if isinstance(value, bytes) else str(value))
    for read in (_read_number, _read_duration, _read_date):
        with suppress(ValueError, OverflowError):
            if isfinite(seconds := read(text)):
                return timedelta(seconds=min(max(seconds, 0), _LONGEST.total_seconds()))
    return None


def _read_number(text: str) -> float:
    # HTTP clients join the values of a repeated header.
    seconds = max(map(float, text.split(", ")))
    # Some servers send a Unix timestamp, in seconds or milliseconds, instead of a delay.
    for time in (seconds, seconds / 1000):
        if UNIX_TIMES[0] <= time < UNIX_TIMES[1]:
            return time - datetime.now(UTC).timestamp()
    return seconds


def _read_duration(text: str) -> float:
    return parse_duration(text).total_seconds()


def _read_date(text: str) -> float:
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        time = parsedate_to_datetime(text)
        # The asctime form has no zone, but every HTTP date is in GMT.
        time = time.replace(tzinfo=time.tzinfo or UTC)
    return time.timestamp() - datetime.now(UTC).timestamp()
