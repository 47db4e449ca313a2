"""Warnings about cron expressions that are valid, but probably don't mean what was intended."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from ..exceptions import InvalidSchedule
from ..utils.translation import gettext as _
from .day_fields import is_either_day_enough
from .expressions import read_expression, split_cron_fields
from .fields import DAY, FIELDS, HOUR, MINUTE, SECOND, WEEKDAY, CronError, Field, normalize_fields
from .intervals import read_interval

_DAYS_IN_WEEK: Final = len(WEEKDAY.cycle)
_UNITS: Final = {SECOND: "s", MINUTE: "m", HOUR: "h", DAY: "d"}


def find_mistakes(expression: str) -> list[str]:
    """Return a warning for each likely mistake. An invalid expression has none."""
    try:
        normalized, _zone = read_expression(expression)
    except InvalidSchedule:
        return []
    if read_interval(normalized):
        return []
    fields = split_cron_fields(normalized)
    # If the line is from another scheduler, the other checks would look at the wrong fields.
    if _seems_to_start_with_seconds(normalized.split()):
        text = _(
            "The sixth field is seconds, so this runs at second %(second)s of minute %(minute)s."
        )
        text %= {"second": fields[-1].replace("*", "0-59"), "minute": fields[0]}
        advice = _("If the line is from Spring or Quartz, which put seconds first, rewrite it.")
        return [f"{text} {advice}"]
    return [*_step_warnings(fields), *_minute_warnings(fields), *_day_warnings(fields)]


def even_step(field: Field, text: str) -> int | None:
    """Return the n of ``*/n`` if the field's values are always that far apart."""
    match = re.fullmatch(r"\*/(\d+)", text)
    return int(match[1]) if match and len(field.cycle) % int(match[1]) == 0 else None


def _seems_to_start_with_seconds(fields: Sequence[str]) -> bool:
    """Return whether a line has six fields, and is probably from Spring or Quartz."""
    if len(fields) < len(FIELDS) or set(fields) == {"*"}:
        return False
    first, _hour, day, _month, weekday, last = fields
    if last == "*":
        # Few jobs are meant to run in every second of some minutes.
        return True
    try:
        normalize_fields(fields[1:])
    except CronError:
        return False
    # Spring's lines begin with second 0, and may end with weekdays, which pass for seconds here.
    starts_like_spring = first == "0" and weekday == "*"
    is_ordinary_second_zero = day == "*" and last == "0"
    # A step of more than three is likely to be meant as seconds.
    has_large_step = re.search(r"/(?![123]\b)", last)
    return starts_like_spring and not (is_ordinary_second_zero or has_large_step)


def _step_warnings(fields: Sequence[str]) -> Iterator[str]:
    """Warn of a step across a whole field, such as ``*/7`` minutes, whose gaps are unequal."""
    for field, text in zip(FIELDS, fields, strict=False):
        match = re.fullmatch(r"(?:\*|\d+|(?P<first>\d+)-(?P<last>\d+))/(?P<step>\d+)", text)
        if match is None:
            continue
        # A range that covers only a part of the field isn't meant to have equal gaps.
        if match["first"] and int(match["last"]) - int(match["first"]) + 1 < len(field.cycle):
            continue
        step = int(match["step"])
        if _is_uneven(field, step):
            warning = _(
                "The runs of '%(text)s' are not always %(step)d apart, because a step starts "
                "again at the end of its field."
            ) % {"text": text, "step": step}
            if field in _UNITS:
                advice = _("For equal gaps, use the interval '%(interval)s'.")
                warning += " " + advice % {"interval": f"@every {step}{_UNITS[field]}"}
            yield warning


def _is_uneven(field: Field, step: int) -> bool:
    # Nobody expects */2 in a day field to be exact, but */7 and */14 are meant as weeks.
    if field is DAY:
        return step >= _DAYS_IN_WEEK
    if field is WEEKDAY:
        return step > _DAYS_IN_WEEK
    return len(field.cycle) % step != 0


def _minute_warnings(fields: Sequence[str]) -> Iterator[str]:
    """Warn of a line such as ``* 6 * * *``, which runs sixty times instead of once."""
    minute, hour = fields[:2]
    if minute == "*" and len(fields) < len(FIELDS) and re.fullmatch(r"\d+|\*/\d+", hour):
        yield _(
            "This runs every minute of those hours. To run once in each, write '%(expression)s'."
        ) % {"expression": " ".join(["0", *fields[1:]])}


def _day_warnings(fields: Sequence[str]) -> Iterator[str]:
    """Warn if a line seems to expect that both day fields must match. Either one is enough."""
    _minute, _hour, day, _month, weekday = fields[:5]
    if not is_either_day_enough(day, weekday):
        return
    span = re.fullmatch(r"(\d+)-(\d+)", day)
    rule = _("A run is due when either the day of the month or the day of the week matches.")
    if day.startswith("*") or weekday.startswith("*"):
        other = _("Debian's cron requires both to match, because one of them starts with *.")
        yield f"{rule} {other}"
    elif span and int(span[2]) - int(span[1]) + 1 == _DAYS_IN_WEEK:
        advice = _("For the first Monday of the month, use * and 1#1.")
        yield f"{rule} {advice}"
