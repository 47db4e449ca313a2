"""Refuse a new cron line that would run on other days in a crontab.

If both day fields are restricted, a run is due when either matches. Debian's cron requires both to
match if one of them starts with ``*/``, so such a line doesn't say which days its author meant.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from .expressions import invalid, split_cron_fields
from .fields import DAY, FIELDS, WEEKDAY, Field
from .intervals import read_interval

#: The days of the month on which each weekday occurs for the first time, the second, and so on.
_WEEKS: Final = {"1-7": 1, "8-14": 2, "15-21": 3, "22-28": 4, "29-31": 5}

#: A step that leaves out no day.
_EVERY_DAY: Final = "*/1"


def refuse_ambiguous_days(normalized: str) -> None:
    """Raise InvalidSchedule if both day fields are restricted, and one starts with ``*/``.

    Don't call this for a line that is already stored, which keeps its days.
    """
    if read_interval(normalized):
        return
    fields = split_cron_fields(normalized)
    _minute, _hour, day, _month, weekday = fields[:5]
    if not _is_ambiguous(day, weekday):
        return
    either = _with_days(fields, _without_star(DAY, day), _without_star(WEEKDAY, weekday))
    problem = (
        "it restricts both day fields, and one starts with */. Debian's cron then requires both "
        f"to match, but here either is enough. To run when either matches, write {either!r}."
    )
    if days := _spell_both(day, weekday):
        both = _with_days(fields, *days)
        raise invalid(normalized, f"{problem} To run only when both match, write {both!r}.")
    raise invalid(
        normalized,
        f"{problem} To run only when both match, put * in one of them, and check the date in "
        "the job.",
    )


def is_either_day_enough(day: str, weekday: str) -> bool:
    """Return whether both fields are restricted, without a form such as 15W, 1#1 or L5."""
    return not ("*" in {day, weekday} or "w" in day or re.search("#|l", weekday))


def _is_ambiguous(day: str, weekday: str) -> bool:
    steps = [text for text in (day, weekday) if text.startswith("*/")]
    # Beside another step, croniter reads */1 as *, which gives Debian's days.
    is_unrestricted = len(steps) > 1 and _EVERY_DAY in steps
    return bool(steps) and not is_unrestricted and is_either_day_enough(day, weekday)


def _without_star(field: Field, text: str) -> str:
    return text.replace("*", f"{field.cycle[0]}-{field.cycle[-1]}")


def _spell_both(day: str, weekday: str) -> tuple[str, str] | None:
    """Return our fields for the days that match both of these, if there are such fields."""
    if day == _EVERY_DAY:
        return "*", weekday
    if weekday == _EVERY_DAY:
        return day, "*"
    if day in _WEEKS and weekday == "*/7":
        return "*", f"0#{_WEEKS[day]}"
    return None


def _with_days(fields: Sequence[str], day: str, weekday: str) -> str:
    days = {DAY: day, WEEKDAY: weekday}
    return " ".join(days.get(field, text) for field, text in zip(FIELDS, fields, strict=False))
