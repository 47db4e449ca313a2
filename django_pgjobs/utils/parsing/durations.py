"""Durations: seconds, text with units, and the formats of Django, PostgreSQL and ISO 8601."""

from __future__ import annotations

import logging
import re
from datetime import timedelta
from decimal import Decimal
from functools import lru_cache
from typing import Final, TypeAlias

from .errors import ParseError, clean_text, gettext_noop
from .plain_values import from_numpy
from .scalars import NUMBER, parse_decimal

logger = logging.getLogger("django_pgjobs")

#: A timedelta, a number of seconds, or text such as ``"5 min"``.
Duration: TypeAlias = timedelta | float | str

#: Seconds per unit, by its English and German names.
_UNITS: Final = {
    name: Decimal(seconds)
    for seconds, names in (
        ("604800", "w wk wks week weeks woche wochen"),
        ("86400", "d day days tag tage tagen"),
        ("3600", "h hr hrs hour hours std stunde stunden"),
        ("60", "m min mins minute minutes minuten"),
        ("1", "s sec secs second seconds sek sekunde sekunden"),
        ("0.001", "ms msec msecs millis millisecond milliseconds millisekunden"),
        ("0.000001", "us \u00b5s \u03bcs microsecond microseconds"),
    )
    for name in names.split()
}

#: The range of numbers that look like a Unix time, from 2020 to 2065. As a delay, such a number
#: would be 50 years or more.
UNIX_TIMES: Final = (1_600_000_000, 3_000_000_000)

#: One amount with its unit, such as "30 min" or "an hour".
_PART: Final = re.compile(
    rf"(?P<amount>{NUMBER}|an?(?= )) ?(?P<unit>[^\W\d_]+)(?:\.(?!\d))?,? ?(?:and |und )?"
)
#: "2 days, 1:30:00". The groups are days, a sign, hours, minutes and seconds.
_CLOCK: Final = re.compile(
    r"(?:(-?\d+) ?(?:days?,? |d | ))?([+-]?)(\d+):(\d\d?):(\d\d?(?:[.,]\d+)?)"
)
#: ISO 8601 in lowercase, such as "pt1h30m". N stands for a number.
_ISO: Final = re.compile(
    "p(?=.)(?:(N)w)?(?:(N)d)?(?:t(?=.)(?:(N)h)?(?:(N)m)?(?:(N)s)?)?".replace(
        "N", r"\d+(?:[.,]\d+)?"
    )
)
#: Months and years, which have no fixed length.
_CALENDAR: Final = re.compile(
    r"[\d ](?:mos?|mons?|months?|monate?n?|y|yrs?|years?|jahre?n?)(?![a-z])|^p[^t]*[ym]"
)


def parse_duration(value: object) -> timedelta:
    """Read a duration, which may be zero or negative. A number without a unit means seconds."""
    if isinstance(value, timedelta):
        return value
    value = from_numpy(value)
    try:
        if isinstance(value, int | float | Decimal) and not isinstance(value, bool):
            seconds = parse_decimal(value)
        else:
            seconds = _read_seconds(clean_text(value).lower(), value)
            _warn_once(clean_text(value))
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


def _read_seconds(text: str, value: object) -> Decimal:
    """Return the seconds in lowercase text. ``value`` is the original input, for errors.

    The text is a clock form such as ``1:30:00``, a number, ISO 8601, or numbers with units.
    """
    if clock := _CLOCK.fullmatch(text):
        days, minus, *parts = clock.groups("0")
        # As in str(timedelta), the sign of the days does not apply to the rest.
        return int(days) * _UNITS["d"] + _add_up(parts, "hms") * (-1 if minus == "-" else 1)
    sign = -1 if text.startswith("-") else 1
    text = re.sub("^[+-] ?", "", text)
    if re.fullmatch(rf"{NUMBER}\.?(?:e[+-]?\d+)?", text):
        return sign * parse_decimal(text)
    if iso := _ISO.fullmatch(text):
        return sign * _add_up(list(iso.groups("0")), "wdhms")
    seconds = Decimal(0)
    position = 0
    while (part := _PART.match(text, position)) and part["unit"] in _UNITS:
        amount = part["amount"]
        unit_seconds = _UNITS[part["unit"]]
        # Reject "1,000" as ambiguous. For units below a second, reject "1.000" too, because nobody
        # means a fraction by 1.000 ms.
        marks = ".," if unit_seconds < 1 else ","
        # "a" or "an" means one.
        number = 1 if amount.isalpha() else parse_decimal(amount, marks=marks)
        seconds += number * unit_seconds
        position = part.end()
        if position == len(text):
            return sign * seconds
    raise ParseError(_find_cause(text), value)


def _add_up(numbers: list[str], units: str) -> Decimal:
    """Return the seconds in some numbers. ``units`` has one letter for each, as in "hms"."""
    pairs = zip(numbers, units, strict=True)
    return sum(
        (Decimal(number.replace(",", ".")) * _UNITS[unit] for number, unit in pairs), Decimal(0)
    )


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
