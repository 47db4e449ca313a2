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
from typing import Final

from .fields import FIELDS, WEEKDAY, CronError, normalize_fields

_YEARS: Final = re.compile(r"\*|\?|\*/\d+|(19|2[01])\d\d([-,/]\d+)*")

#: A weekday's number, unlike that of a step or of a week of the month.
_WEEKDAY_NUMBER: Final = re.compile(r"(?<![/#\d])\d+")

_SPAN: Final = re.compile(r"(?P<first>\*|\w+)(?:-(?P<last>\w+))?(?:/(?P<step>0*[1-9]\d*))?")
_WEEK: Final = len(WEEKDAY.cycle)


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


def translate(fields: Sequence[str]) -> list[Translation]:
    """Return the different things that a line means in the systems that accept it."""
    translations: dict[str, Translation] = {}
    for system, second, common_fields, year in _readings(fields):
        # The five common fields are minute, hour, day, month and weekday, so [4] is the weekday.
        ours = ["*" if field == "?" else field for field in common_fields]
        try:
            if system == "Spring":
                ours[4] = ",".join(map(_from_sunday_as_7, ours[4].split(",")))
            elif system != "crontab":
                ours[4] = _from_sunday_as_1(ours[4])
            expression = normalize_fields(ours if second in {"0", "00"} else [*ours, second])
        except CronError:
            continue
        # Systems that give the same expression share one translation, such as "Spring/Quartz".
        translations[expression] = Translation(
            f"{translations[expression].system}/{system}"
            if expression in translations
            else system,
            expression,
            years="" if year in {"*", "?"} else year,
            needs_both_days="*" not in {ours[2], ours[4]},
        )
    return list(translations.values())


def _readings(fields: Sequence[str]) -> list[tuple[str, str, Sequence[str], str]]:
    """Return the system, the second, the five common fields and the year of each reading.

    A *reading* is the way in which one system would divide the line into fields.
    """
    size = len(FIELDS)
    if len(fields) == size + 1 and _YEARS.fullmatch(fields[-1]):
        # Without a ?, the line is not from Quartz, so its weekday 1 may be Sunday or Monday.
        is_clear = "?" in {fields[3], fields[5]} or not _WEEKDAY_NUMBER.search(fields[5])
        return [("Quartz", fields[0], fields[1:-1], fields[-1])] if is_clear else []
    if len(fields) != size:
        return []
    is_aws = "?" in {fields[2], fields[4]}
    if _YEARS.fullmatch(year := fields[-1]) and (is_aws or year[0].isdigit()):
        return [("AWS" if is_aws else "crontab", "0", fields[:-1], year)]
    systems = ["Spring", "Quartz"] if "?" in fields else ["Spring"]
    return [(system, fields[0], fields[1:], "*") for system in systems]


def _from_sunday_as_7(part: str) -> str:
    """List the days of a step in Spring's week, or of a range from Sunday to Sunday.

    Spring's week runs from Monday (1) to Sunday (7), so a step such as ``*/2`` selects other days
    than here. The result is a list of our numbers, or ``*`` for the whole week. Any other part is
    returned unchanged.
    """
    span = _SPAN.fullmatch(part.lower())
    if span is None or not (span["last"] or span["step"]):
        return part

    # The name "sun" is 7, but the digit 0 stays 0.
    def number(text: str) -> int:
        return WEEKDAY.number_of(text) or (0 if text.isdigit() else _WEEK)

    first = 1 if span["first"] == "*" else number(span["first"])
    last = _WEEK
    if span["last"]:
        first %= _WEEK
        last = number(span["last"])
    days = [str(day % _WEEK) for day in range(first, last + 1, int(span["step"] or 1))]
    if len(set(days)) == _WEEK:
        return "*"
    return ",".join(dict.fromkeys(days)) if days and span["step"] else part


def _from_sunday_as_1(weekdays: str) -> str:
    """Convert the weekdays of Quartz and AWS, where Sunday is 1 and a lone L is Saturday."""
    if weekdays.lower() == "l":
        return "6"
    # 0 becomes -1 and 8 becomes 9, which are invalid here as they are there.
    return _WEEKDAY_NUMBER.sub(
        lambda match: "9" if match[0] == "8" else str(int(match[0]) - 1), weekdays
    )
