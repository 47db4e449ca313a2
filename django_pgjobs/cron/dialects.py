"""Translate the six- and seven-field cron lines of Spring, Quartz and AWS to ours.

    Spring  second minute hour day month weekday           the week runs from Monday to Sunday
    Quartz  second minute hour day month weekday [year]    one day field is ?, and Sunday is 1
    AWS     minute hour day month weekday year             likewise
    crontab minute hour day month weekday year             in some versions
    ours    minute hour day month weekday [second]

A translation is only ever suggested: some lines are valid in several dialects.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from .fields import FIELDS, WEEKDAY, CronError, normalize_fields

_YEARS: Final = re.compile(r"\*|\?|\*/\d+|(19|2[01])\d\d([-,/]\d+)*")

#: A weekday's number, unlike that of a step or of a week of the month.
_WEEKDAY_NUMBER: Final = re.compile(r"(?<![/#\d])\d+")

_SPAN: Final = re.compile(r"(?P<first>\*|\w+)(?:-(?P<last>\w+))?(?:/(?P<step>0*[1-9]\d*))?")
_DAYS_IN_WEEK: Final = len(WEEKDAY.cycle)


@dataclass(frozen=True, slots=True)
class Translation:
    """Our equivalent of another system's line.

    Attributes:
        system: the name of that system.
        expression: our expression.
        years: the years that the line is restricted to, which we cannot express.
        needs_both_days: whether the line restricts both day fields. Spring requires both to match.
    """

    system: str
    expression: str
    years: str
    needs_both_days: bool


class _Reading(NamedTuple):
    """The way in which one system would divide a line into fields."""

    system: str
    second: str
    # The five fields that all systems have: minute, hour, day, month and weekday.
    common_fields: Sequence[str]
    year: str


def translate(fields: Sequence[str]) -> list[Translation]:
    """Return the different things that a line means in the systems that accept it."""
    translations: dict[str, Translation] = {}
    for reading in _readings(fields):
        minute, hour, day, month, weekday = (
            "*" if field == "?" else field for field in reading.common_fields
        )
        try:
            weekday = _translate_weekdays(weekday, reading.system)
            our_fields = [minute, hour, day, month, weekday]
            if reading.second not in {"0", "00"}:
                our_fields.append(reading.second)
            expression = normalize_fields(our_fields)
        except CronError:
            continue
        system = reading.system
        # Systems that give the same expression share one translation, such as "Spring/Quartz".
        if expression in translations:
            system = f"{translations[expression].system}/{system}"
        translations[expression] = Translation(
            system=system,
            expression=expression,
            years="" if reading.year in {"*", "?"} else reading.year,
            needs_both_days="*" not in {day, weekday},
        )
    return list(translations.values())


def _readings(fields: Sequence[str]) -> list[_Reading]:
    """Return the reading of each system that the line may be from."""
    if len(fields) == len(FIELDS) + 1 and _YEARS.fullmatch(fields[-1]):
        second, _minute, _hour, day, _month, weekday, year = fields
        # Without a ?, the line is not from Quartz, so its weekday 1 may be Sunday or Monday.
        if "?" not in {day, weekday} and _WEEKDAY_NUMBER.search(weekday):
            return []
        return [_Reading("Quartz", second, fields[1:-1], year)]
    if len(fields) != len(FIELDS):
        return []
    # Six fields either end with a year, or start with a second.
    _minute, _hour, day, _month, weekday, year = fields
    is_aws = "?" in {day, weekday}
    if _YEARS.fullmatch(year) and (is_aws or year[0].isdigit()):
        system = "AWS" if is_aws else "crontab"
        return [_Reading(system, second="0", common_fields=fields[:-1], year=year)]
    systems = ["Spring", "Quartz"] if "?" in fields else ["Spring"]
    return [
        _Reading(system, second=fields[0], common_fields=fields[1:], year="*")
        for system in systems
    ]


def _translate_weekdays(weekdays: str, system: str) -> str:
    if system == "crontab":
        return weekdays
    if system == "Spring":
        return ",".join(map(_from_sunday_as_7, weekdays.split(",")))
    return _from_sunday_as_1(weekdays)


def _from_sunday_as_7(part: str) -> str:
    """List the days of a step in Spring's week, or of a range from Sunday to Sunday.

    Spring's week runs from Monday (1) to Sunday (7), so a step such as ``*/2`` selects other days
    than here. The result is a list of our numbers, or ``*`` for the whole week. Any other part is
    returned unchanged. So ``*/2`` becomes ``1,3,5,0``, ``sun-sun`` becomes ``*``, and ``1-5``
    stays.
    """
    span = _SPAN.fullmatch(part.lower())
    if span is None or not (span["last"] or span["step"]):
        return part

    # The name "sun" is 7, but the digit 0 stays 0.
    def number(text: str) -> int:
        day = WEEKDAY.number_of(text)
        return _DAYS_IN_WEEK if day == 0 and not text.isdigit() else day

    first = 1 if span["first"] == "*" else number(span["first"])
    last = _DAYS_IN_WEEK
    if span["last"]:
        # At the start of a range, Sunday is 0, so that it comes before the last day.
        first %= _DAYS_IN_WEEK
        last = number(span["last"])
    days = [str(day % _DAYS_IN_WEEK) for day in range(first, last + 1, int(span["step"] or 1))]
    if len(set(days)) == _DAYS_IN_WEEK:
        return "*"
    return ",".join(dict.fromkeys(days)) if days and span["step"] else part


def _from_sunday_as_1(weekdays: str) -> str:
    """Convert the weekdays of Quartz and AWS, where Sunday is 1 and a lone L is Saturday."""
    if weekdays.lower() == "l":
        return "6"
    # Subtract 1 from each number. An invalid one must stay invalid, so 8 becomes 9: 7 would be
    # accepted here as Sunday.
    return _WEEKDAY_NUMBER.sub(
        lambda match: "9" if match[0] == "8" else str(int(match[0]) - 1), weekdays
    )
