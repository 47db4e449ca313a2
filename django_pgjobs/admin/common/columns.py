"""Computed columns of the admin: times, durations, JSON and progress.

Values of rows are text, never markup: ``format_html`` escapes each of its arguments.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any, Final

from django.contrib import admin
from django.utils import timezone
from django.utils.html import format_html
from django.utils.timesince import timesince
from django.utils.translation import gettext as _

#: Shown for a missing value.
NOTHING: Final = "-"


def since(instant: datetime) -> str:
    """Return the time since an instant, as text."""
    now = timezone.now()
    if now - instant < timedelta(minutes=1):
        return _("%(seconds)d s") % {"seconds": max(0, int((now - instant).total_seconds()))}
    return timesince(instant, now, depth=1)


def local_time(instant: datetime) -> str:
    """Return an instant in local time, to the second. Without USE_TZ it is local already."""
    shown = instant if timezone.is_naive(instant) else timezone.localtime(instant)
    return shown.strftime("%Y-%m-%d %H:%M:%S")


def moment(field: str, label: Any) -> Callable[[Any, Any], str]:
    """Return a column that shows an instant to the second; Django's formats end at minutes."""

    @admin.display(description=label)
    def show(page: Any, row: Any) -> str:
        instant: datetime | None = getattr(row, field)
        return NOTHING if instant is None else local_time(instant)

    return show


def span(start: datetime | None, end: datetime | None) -> str:
    """Return the time between two instants, such as 12.345 s."""
    if start is None or end is None:
        return NOTHING
    length = end - start
    if length < timedelta(minutes=1):
        return _("%(seconds).3f s") % {"seconds": length.total_seconds()}
    return str(length - timedelta(microseconds=length.microseconds))


def preformatted(text: str | None) -> str:
    """Return text that keeps its lines."""
    return NOTHING if text is None else format_html("<pre>{}</pre>", text)


def as_json(value: Any) -> str:
    """Return a value in JSON, one item a line."""
    if value is None:
        return NOTHING
    return preformatted(json.dumps(value, indent=2, ensure_ascii=False, default=str))
