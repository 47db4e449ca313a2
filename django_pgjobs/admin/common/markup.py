"""Markup of values that all pages show alike: times, counts and names of jobs."""

from __future__ import annotations

from datetime import datetime, timedelta

from django.utils import timezone
from django.utils.formats import date_format, number_format
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString, mark_safe

from ...observability.durations import duration
from ...observability.problems import counted
from .columns import local_time

#: For a figure that is not known.
NONE = "–"

_FRACTION_BELOW = 10


def figure(count: float | None) -> str:
    """Return a count: zeros are grey, so that the others stand out; a dash for None."""
    if count is None:
        return NONE
    if not count:
        return mark_safe('<span class="pg-quiet">0</span>')
    # A rate needs its fraction only while that is much of it.
    is_whole = count >= _FRACTION_BELOW or count == round(count)
    return number_format(round(count, None if is_whole else 1), force_grouping=True)


def bounded(count: int) -> str:
    """Return a count that stops at a limit, with a plus if it has."""
    return counted(count) if count else figure(count)


def distance(instant: datetime | None) -> str:
    """Return how far away an instant is, in the past or the future, as in ``43 min``."""
    if instant is None:
        return NONE
    return moment(instant, duration(abs(timezone.now() - instant)))


def clock(instant: datetime | None) -> str:
    """Return the time of an instant of today, and the date of any other."""
    if instant is None:
        return NONE
    local, now = _local(instant), _local(timezone.now())
    is_today = abs(now - local) < timedelta(hours=12) or local.date() == now.date()
    return moment(instant, date_format(local, "H:i" if is_today else "j M"))


def exact(instant: datetime | None) -> str:
    """Return the time of an instant to the second, with its date unless that is today."""
    if instant is None:
        return NONE
    text = local_time(instant)
    day, _, time = text.partition(" ")
    return moment(instant, time if day == local_time(timezone.now()).partition(" ")[0] else text)


def _local(instant: datetime) -> datetime:
    # Without USE_TZ it is local already.
    return instant if timezone.is_naive(instant) else timezone.localtime(instant)


def moment(instant: datetime, text: str) -> SafeString:
    """Return ``text`` with the exact time as its title."""
    return format_html(
        '<time datetime="{}" title="{}">{}</time>', instant.isoformat(), local_time(instant), text
    )


def breakable(name: str) -> SafeString:
    """Return the dotted name of a job, or a sentence with one, to be broken after its dots."""
    return format_html_join(mark_safe(".<wbr>"), "{}", ((part,) for part in name.split(".")))


def ago(time: timedelta | None) -> str:
    """Return how long ago something was that is known by its age."""
    return NONE if time is None else distance(timezone.now() - time)
