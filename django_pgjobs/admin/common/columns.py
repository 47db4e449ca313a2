"""Date and duration columns for Django's standard admin lists."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any, Final

from django.contrib import admin
from django.utils import timezone

from ...utils.translation import gettext as _

#: Shown for a missing value.
NOTHING: Final = "-"


def format_local_time(instant: datetime) -> str:
    """Format a datetime in local time, to the second. Without USE_TZ it's already local."""
    local = instant if timezone.is_naive(instant) else timezone.localtime(instant)
    return local.strftime("%Y-%m-%d %H:%M:%S")


def datetime_column(field: str, label: Any) -> Callable[[Any, Any], str]:
    """Return a column that shows a datetime with seconds, which Django's formats leave out."""

    @admin.display(description=label)
    def show(page: Any, row: Any) -> str:
        instant: datetime | None = getattr(row, field)
        return NOTHING if instant is None else format_local_time(instant)

    return show


def format_duration_between(start: datetime | None, end: datetime | None) -> str:
    """Format the time between two datetimes, such as ``12.345 s``."""
    if start is None or end is None:
        return NOTHING
    length = end - start
    if length < timedelta(minutes=1):
        return _("%(seconds).3f s") % {"seconds": length.total_seconds()}
    return str(length - timedelta(microseconds=length.microseconds))
