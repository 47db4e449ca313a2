"""Format durations and times for display."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from math import ceil
from typing import Final

from django.utils import timezone
from django.utils.formats import number_format

from ..utils.translation import gettext as _
from ..utils.translation import ngettext

#: Below this many minutes or hours, a duration also shows the next smaller unit.
_EXACT_BELOW: Final = 5


def local_time(instant: datetime | None = None) -> datetime:
    """Convert a time (by default, now) to the current time zone, even if USE_TZ is off."""
    return (instant or timezone.now()).astimezone(timezone.get_current_timezone())


def time_since(instant: datetime | None) -> timedelta:
    """Return the time elapsed since an aware or naive datetime; zero for None."""
    return timedelta(0) if instant is None else datetime.now(UTC) - instant.astimezone(UTC)


def duration(time: timedelta) -> str:
    """Return a duration, as in ``12 ms``, ``0.4 s``, ``3 min 12 s``, ``43 min`` or ``9 days``.

    Minutes, hours and days are rounded, so that a wait of 3 days doesn't start at "2 days".
    """
    seconds = max(0.0, time.total_seconds())
    if 0 < seconds < 0.1:  # noqa: PLR2004 - it would be 0.0
        return _("%(milliseconds)d ms") % {"milliseconds": ceil(seconds * 1_000)}
    if 0 < seconds < 1:
        return _("%(seconds)s s") % {"seconds": number_format(seconds, 1)}
    minutes, rest = divmod(int(seconds), 60)
    if not minutes:
        return _("%(seconds)d s") % {"seconds": rest}
    if minutes < _EXACT_BELOW and rest:
        return _("%(minutes)d min %(seconds)d s") % {"minutes": minutes, "seconds": rest}
    return _format_minutes(round(seconds / 60))


def _format_minutes(minutes: int) -> str:
    hours, rest = divmod(minutes, 60)
    if not hours:
        return _("%(minutes)d min") % {"minutes": minutes}
    if hours < _EXACT_BELOW and rest:
        return _("%(hours)d h %(minutes)d min") % {"hours": hours, "minutes": rest}
    hours = round(minutes / 60)
    if hours < 48:  # noqa: PLR2004 - two days
        return _("%(hours)d h") % {"hours": hours}
    days = round(hours / 24)
    return ngettext("%(days)d day", "%(days)d days", days) % {"days": days}
