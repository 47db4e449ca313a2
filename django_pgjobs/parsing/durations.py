"""Durations: seconds, text with units, and the formats of Django, PostgreSQL and ISO 8601."""

from __future__ import annotations

import logging
import re
from datetime import timedelta
from decimal import Decimal
from functools import lru_cache
from typing import Final, TypeAlias

from django.utils import dateparse

from ..utils.decimals import own_arithmetic
from .errors import ParseError, clean_text, gettext_noop
from .plain_values import from_numpy
from .scalars import NUMBER, parse_decimal

logger = logging.getLogger("django_pgjobs")

#: A timedelta, a number of seconds, or text such as ``"5 min"``.
Duration: TypeAlias = timedelta | float | str

#: Seconds per unit, by each of its names.
_UNITS: Final = {
    name: Decimal(seconds)
    for seconds, names in (
        ("604800", "w week weeks"),
        ("86400", "d day days"),
        ("3600", "h hr hrs hour hours"),
        ("60", "m min mins minute minutes"),
        ("1", "s sec secs second seconds"),
        ("0.001", "ms millisecond milliseconds"),
        ("0.000001", "us microsecond microseconds"),
    )
    for name in names.split()
}

#: The range of numbers that look like a Unix time, from 2020 to 2065. As a delay, such a number
#: would be 50 years or more.
UNIX_TIMES: Final = (1_600_000_000, 3_000_000_000)

#: One amount with its unit, such as "30 min".
_PART: Final = re.compile(rf"(?P<amount>{NUMBER}) ?(?P<unit>[a-z]+),? ?")
#: What Django may read, such as "2 days, 1:30:00" or "pt1h30m". It would also guess at "1:30", and
#: take "1 000" for a day.
_STANDARD: Final = re.compile(r".*\d:\d\d?:\d\d?(?:[.,]\d{1,6})?|(?P<iso>[+-]?p.*\d[dhms])")
#: Months and years, which have no fixed length.
_CALENDAR: Final = re.compile(r"[\d ](?:mos?|mons?|months?|y|yrs?|years?)(?![a-z])|^p[^t]*[ym]")


def parse_duration(value: object) -> timedelta:
    """Read a duration, which may be zero or negative. A number without a unit means seconds."""
    if isinstance(value, timedelta):
        return value
    with own_arithmetic():
        return _read_duration(from_numpy(value))


def _read_duration(value: object) -> timedelta:
    try:
        if isinstance(value, int | float | Decimal) and not isinstance(value, bool):
            seconds = parse_decimal(value)
        else:
            text = clean_text(value)
            if (standard := _read_standard(text.lower())) is not None:
                return standard
            seconds = _read_seconds(text.lower(), value)
            _warn_once(text)
        if UNIX_TIMES[0] <= seconds < UNIX_TIMES[1] and re.fullmatch(r"\s*[\d.]+\s*", str(value)):
            template = gettext_noop(
                "%(value)s looks like a Unix time, not a number of seconds to wait."
            )
            raise ParseError(template, value)
        return timedelta(microseconds=round(seconds * 1_000_000))
    except ArithmeticError:
        raise ParseError(gettext_noop("The duration %(value)s is too long."), value) from None


def find_capital_m(text: str) -> ParseError | None:
    """Return a warning for ``1M``, which other tools read as a month, but not for ``1H 30M``."""
    if not re.match(r"(?i:\W*(?:every|rate))?[\W\d]*\d ?M(?![A-Za-z])", text):
        return None
    template = gettext_noop(
        "In %(value)s, M means minutes, not months. Write min for minutes. For months, use days "
        "or a cron expression such as @monthly."
    )
    return ParseError(template, text)


@lru_cache
def _warn_once(text: str) -> None:
    if warning := find_capital_m(text):
        logger.warning("%s", warning)


def convert_durations(options: object, *names: str) -> list[str]:
    """Turn these fields of a frozen dataclass into timedeltas, and return the error messages."""
    problems = []
    for name in names:
        if (value := getattr(options, name)) is not None:
            try:
                object.__setattr__(options, name, parse_duration(value))
            except ParseError as error:
                problems.append(f"{name}: {error}")
    return problems


def _read_standard(text: str) -> timedelta | None:
    """Read lowercase text in the format of Python, PostgreSQL or ISO 8601, or return None."""
    match = _STANDARD.fullmatch(text)
    if match is None:
        return None
    return dateparse.parse_duration(text.upper() if match["iso"] else text)


def _read_seconds(text: str, value: object) -> Decimal:
    """Return the seconds in a number, or in numbers with units. ``value`` is for errors."""
    sign = -1 if text.startswith("-") else 1
    text = re.sub("^[+-]", "", text)
    if re.fullmatch(rf"{NUMBER}\.?(?:e[+-]?\d+)?", text):
        return sign * parse_decimal(text)
    seconds = Decimal(0)
    position = 0
    while (part := _PART.match(text, position)) and part["unit"] in _UNITS:
        unit_seconds = _UNITS[part["unit"]]
        # Reject "1,000" as ambiguous. For units below a second, reject "1.000" too, because nobody
        # means a fraction by 1.000 ms.
        marks = ".," if unit_seconds < 1 else ","
        seconds += parse_decimal(part["amount"], marks=marks) * unit_seconds
        position = part.end()
        if position == len(text):
            return sign * seconds
    raise ParseError(_find_cause(text), value)


def _find_cause(text: str) -> str:
    """Return the error message that best explains why text is not a duration."""
    if re.search(r"(?<![\d:])\d+:\d\d?(?![\d:])", text):
        return gettext_noop(
            "%(value)s is ambiguous: it can be hours and minutes, or minutes and seconds. "
            "Use units, as in 1h 30m or 1m 30s."
        )
    if _CALENDAR.search(text):
        return gettext_noop("%(value)s has no fixed length: months and years vary. Use days.")
    return gettext_noop(
        "%(value)s is not a duration. Give each number a unit, as in 30 s, 1h 30m or 2 days."
    )
