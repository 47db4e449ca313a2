"""Describes intervals and common cron expressions in words."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from django.utils.dates import WEEKDAYS

from ...cron.expressions import read_expression, split_cron_fields
from ...cron.fields import HOUR, MINUTE
from ...cron.intervals import read_interval
from ...cron.mistakes import even_step
from ...exceptions import InvalidSchedule
from ...utils.translation import gettext as _
from ...utils.translation import ngettext

_DAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat", "sun")


def describe_cron(expression: str) -> str:
    """Describe a cron expression in words. One that is too complex is returned unchanged."""
    try:
        normalized = read_expression(expression)[0]
    except InvalidSchedule:
        return expression
    if interval := read_interval(normalized):
        return _every(interval.every)
    return _describe_fields(split_cron_fields(normalized)) or expression


def _describe_fields(fields: list[str]) -> str:
    """Describe the fields of an expression. Like its helpers, return "" if that is too complex."""
    if len(fields) != 5:  # noqa: PLR2004 - an expression with seconds has more fields
        return ""
    minute, hour, *days = fields
    if days == ["*", "*", "*"] and hour == "*":
        return _within_hours(minute)
    if days == ["*", "*", "*"] and minute == "0" and (step := even_step(HOUR, hour)):
        return _every(timedelta(hours=step))
    if not (minute.isdecimal() and hour.isdecimal()):
        return ""
    return _on_days(f"{int(hour):02}:{int(minute):02}", *days)


def _within_hours(minute: str) -> str:
    if minute == "*":
        return _("every minute")
    if step := even_step(MINUTE, minute):
        return _every(timedelta(minutes=step))
    if minute == "0":
        return _("every hour")
    return ""


def _every(interval: timedelta) -> str:
    """Describe an interval in the largest unit that divides it."""
    if not interval % timedelta(days=1):
        count = interval.days
        text = ngettext("every %(count)d day", "every %(count)d days", count)
    elif not interval % timedelta(hours=1):
        count = interval // timedelta(hours=1)
        text = ngettext("every %(count)d hour", "every %(count)d hours", count)
    elif not interval % timedelta(minutes=1):
        count = interval // timedelta(minutes=1)
        text = ngettext("every %(count)d minute", "every %(count)d minutes", count)
    else:
        count = interval // timedelta(seconds=1)
        text = ngettext("every %(count)d second", "every %(count)d seconds", count)
    return text % {"count": count}


def _on_days(time: str, day: str, month: str, weekday: str) -> str:
    if month != "*":
        return ""
    if day == "*" and weekday == "*":
        return _("at %(time)s every day") % {"time": time}
    if day == "*" and weekday in {"1-5", "mon-fri"}:
        return _("at %(time)s on weekdays") % {"time": time}
    if day == "*" and (name := _weekday_name(weekday)):
        return _("at %(time)s every %(day)s") % {"time": time, "day": name}
    if weekday == "*" and day.isdecimal():
        return _("at %(time)s on day %(day)s of the month") % {"time": time, "day": day}
    return ""


def _weekday_name(weekday: str) -> str:
    if weekday.isdecimal():
        number = int(weekday)
    elif weekday in _DAYS:
        number = _DAYS.index(weekday)
    else:
        return ""
    # Cron weeks start on Sunday, Python weeks on Monday.
    return str(WEEKDAYS[(number - 1) % 7]) if number < len(_DAYS) else ""
