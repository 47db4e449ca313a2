"""Describes common cron expressions in words."""

from __future__ import annotations

import re
from typing import Final

from django.utils.dates import WEEKDAYS
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

_NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
}
_DAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat", "sun")


def describe_cron(expression: str) -> str:
    """Describe a cron expression in words. One that is too complex is returned unchanged."""
    fields = _NICKNAMES.get(expression.lower(), expression).lower().split()
    if len(fields) != 5:  # noqa: PLR2004 - an expression with seconds has more fields
        return expression
    minute, hour, *days = fields
    if days == ["*", "*", "*"] and hour == "*":
        return _within_hours(minute) or expression
    if days == ["*", "*", "*"] and minute == "0" and (step := re.fullmatch(r"\*/(\d+)", hour)):
        return ngettext("every %(count)d hour", "every %(count)d hours", int(step[1])) % {
            "count": int(step[1])
        }
    if not (minute.isdecimal() and hour.isdecimal()):
        return expression
    return _on_days(f"{int(hour):02}:{int(minute):02}", *days) or expression


def _within_hours(minute: str) -> str:
    if minute == "*":
        return _("every minute")
    if step := re.fullmatch(r"\*/(\d+)", minute):
        return ngettext("every %(count)d minute", "every %(count)d minutes", int(step[1])) % {
            "count": int(step[1])
        }
    if minute == "0":
        return _("every hour")
    return ""


def _on_days(time: str, day: str, month: str, weekday: str) -> str:
    if month != "*":
        return ""
    if day == "*" and weekday == "*":
        return _("at %(time)s every day") % {"time": time}
    if day == "*" and weekday in {"1-5", "mon-fri"}:
        return _("at %(time)s on weekdays") % {"time": time}
    if day == "*" and (name := _name_of(weekday)):
        return _("at %(time)s every %(day)s") % {"time": time, "day": name}
    if weekday == "*" and day.isdecimal():
        return _("at %(time)s on day %(day)s of the month") % {"time": time, "day": day}
    return ""


def _name_of(weekday: str) -> str:
    number = (
        int(weekday)
        if weekday.isdecimal()
        else next((index for index, name in enumerate(_DAYS) if name == weekday), len(_DAYS))
    )
    # Cron weeks start on Sunday, Python weeks on Monday.
    return str(WEEKDAYS[(number - 1) % 7]) if number < len(_DAYS) else ""
