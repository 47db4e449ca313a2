"""Validate the fields of a cron expression, and rewrite the forms that croniter misreads.

Other forms keep their spelling. The result means the same to every supported version of croniter.

A *part* is one comma-separated item of a field. Here, a *step* is the number after a slash, as in
``*/5``.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

_PART: Final = re.compile(r"(?:\*|(?P<first>\w+)(?:-(?P<last>\w+))?)(?:/(?P<step>\d+))?")
_NEAREST_WEEKDAY: Final = re.compile(r"(\d+)w|w(\d+)")
_LAST_OF_MONTH: Final = re.compile(r"l(\w+)|(\w+)l")
_SHORTEST_NAME: Final = 3
_WEEKS: Final = range(1, 6)


class CronError(ValueError):
    """What is wrong with an expression, worded to follow "is invalid:"."""


@dataclass(frozen=True, slots=True)
class Field:
    """A field of a cron expression.

    Attributes:
        label: its name in messages.
        cycle: its values.
        forms: what it accepts, for messages.
        names: the names of its values, in order.
    """

    label: str
    cycle: range
    forms: str
    names: tuple[str, ...] = ()

    def number_of(self, text: str) -> int:
        """Return the value of a number or a lowercase name. Sunday may be 7."""
        if text.isdigit():
            is_sunday_as_7 = self is WEEKDAY and int(text) == len(self.cycle)
            if int(text) in self.cycle or is_sunday_as_7:
                return int(text)
        for number, name in zip(self.cycle, self.names, strict=False):
            if len(text) >= _SHORTEST_NAME and name.startswith(text):
                return number
        raise self.error(text)

    def error(self, text: str) -> CronError:
        """Return the error for text that this field does not accept."""
        return CronError(f"{text!r} is not valid in the {self.label} field. Use {self.forms}.")


MINUTE: Final = Field("minute", range(60), "0 to 59, or forms such as *, 0,30, 10-20 and */5")
HOUR: Final = Field("hour", range(24), "0 to 23, or forms such as *, 6,18, 9-17 and */2")
DAY: Final = Field(
    "day of the month",
    range(1, 32),
    "1 to 31, or forms such as *, 1,15, 1-7, L (the last day) and 15W (the nearest weekday)",
)
MONTH: Final = Field(
    "month",
    range(1, 13),
    "1 to 12, jan to dec, or forms such as *, 1,7, 3-5 and */3",
    (
        *("january", "february", "march", "april", "may", "june", "july", "august"),
        *("september", "october", "november", "december"),
    ),
)
WEEKDAY: Final = Field(
    "day of the week",
    range(7),
    "0 to 7, sun to sat, or forms such as *, 1,3, mon-fri, 5#2 (the second Friday) and L5 (the "
    "last Friday)",
    ("sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"),
)
SECOND: Final = Field("second", range(60), "0 to 59, or forms such as *, 0,30 and */10")

FIELDS: Final = (MINUTE, HOUR, DAY, MONTH, WEEKDAY, SECOND)


def normalize_fields(texts: Sequence[str]) -> str:
    """Return the expression that has these five or six fields, or raise CronError."""
    return " ".join(
        _normalize_field(field, text) for field, text in zip(FIELDS, texts, strict=False)
    )


def _normalize_field(field: Field, text: str) -> str:
    if text == "?" and field in {DAY, WEEKDAY}:
        return text
    if field is DAY and text.lower() == "lw":
        # In a shorter month, 31W is the weekday that is nearest to the last day.
        return "31W"
    if field is DAY and (match := _NEAREST_WEEKDAY.fullmatch(text.lower())):
        # This raises if the day is invalid.
        field.number_of(match[1] or match[2])
        return text
    parts = text.split(",")
    if "" in parts:
        raise field.error(text)
    normalize = _normalize_weekdays if field is WEEKDAY else _normalize_values
    return ",".join(_spelled_as(part, normalize(field, part.lower())) for part in parts)


def _spelled_as(typed: str, normalized: str) -> str:
    """Keep the user's capitalization, unless normalizing has changed more than that."""
    return typed if typed.lower() == normalized.lower() else normalized


def _normalize_weekdays(field: Field, part: str) -> str:
    """Normalize a part of the weekday field, which may also be like ``L5`` or ``5#2``."""
    if match := _LAST_OF_MONTH.fullmatch(part):
        try:
            return f"L{field.number_of(match[1] or match[2])}"
        except CronError:
            raise field.error(part) from None
    days, is_nth, week = part.partition("#")
    if not is_nth:
        return _normalize_values(field, part)
    if not (week.isdigit() and int(week) in _WEEKS) or not re.fullmatch(r"\w+(-\w+)?", days):
        raise field.error(part)
    return f"{_normalize_values(field, days)}#{week}"


def _normalize_values(field: Field, part: str) -> str:
    """Normalize a value, a range or a step."""
    if field is DAY and part == "l":
        return part
    match = _PART.fullmatch(part)
    if match is None or (step := int(match["step"] or 1)) == 0 or match["first"] == "l":
        raise field.error(part)
    if match["first"] is None:
        return part
    first = field.number_of(match["first"])
    size = len(field.cycle)
    # A step without an end, such as 5/10, runs to the end of the field. So does a range up to L.
    is_step_without_end = match["last"] is None and match["step"]
    if is_step_without_end or (field is DAY and match["last"] == "l"):
        last = field.cycle[-1]
    else:
        last = field.number_of(match["last"] or match["first"])
    if field is WEEKDAY and last != first:
        # As the start of a range, 7 is the Sunday that begins the week.
        first %= size
    # Write a range of one value, such as 9-9, as that value: croniter reads it as the whole field.
    if first == last:
        return _abbreviate_names(match["first"])
    # List the values of a stepped range that wraps around, such as 22-4/3, because croniter's
    # versions disagree about them.
    if first > last and step > 1:
        start = field.cycle.start
        return ",".join(
            str((value - start) % size + start) for value in range(first, last + size + 1, step)
        )
    return _abbreviate_names(part)


def _abbreviate_names(text: str) -> str:
    return re.sub(r"([a-z]{3})[a-z]+", r"\1", text)
