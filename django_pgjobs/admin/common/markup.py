"""Formatting that all pages share: times, counts, job names and errors."""

from __future__ import annotations

import re
from datetime import datetime, timedelta

from django.utils import timezone
from django.utils.formats import date_format, number_format
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString, mark_safe
from django.utils.text import Truncator

from ...monitoring.durations import duration
from ...monitoring.jobs.tracebacks import own_frames
from ...monitoring.status.problems import format_job_count

#: Shown for an unknown value.
NONE = "–"

#: Numbers below this are shown with a decimal.
_FRACTION_BELOW = 10

#: The most characters in a table cell.
_MAX_CELL_LENGTH = 200

#: A terminal's escape sequence, or a Unicode character that changes the direction of text.
_CONTROL = re.compile(r"\x1b(?:\[[0-9;?]*[A-Za-z])?|[\u202a-\u202e\u2066-\u2069]")
#: Matches a whole textarea or a tag first, as group 1, so that controls inside those are kept.
_MARKUP_OR_CONTROL = re.compile(rf"(<textarea.*?</textarea>|<[^>]*>)|{_CONTROL.pattern}", re.S)


def figure(count: float | None) -> str:
    """Format a number. Zeros are gray so that other values stand out, and None is a dash."""
    if count is None:
        return NONE
    if not count:
        return mark_safe('<span class="pg-quiet">0</span>')
    # Decimals only matter for small rates.
    is_whole = count >= _FRACTION_BELOW or count == round(count)
    return number_format(round(count, None if is_whole else 1), force_grouping=True)


def bounded(count: int) -> str:
    """Format a capped count, with a plus sign if it reached the cap."""
    return format_job_count(count) if count else figure(count)


def distance(instant: datetime | None) -> str:
    """Format the time since or until a datetime, such as ``43 min``."""
    if instant is None:
        return NONE
    return time_with_tooltip(instant, duration(abs(_aware(timezone.now()) - _aware(instant))))


def is_future(instant: datetime | None) -> bool:
    """Return whether a time is still ahead, so that its ``distance`` is a countdown."""
    return instant is not None and _aware(instant) > _aware(timezone.now())


def clock(instant: datetime | None) -> str:
    """Format a time, with its date unless it's today or within 12 hours, and any other year."""
    if instant is None:
        return NONE
    local = _local(instant)
    now = _local(timezone.now())
    if abs(now - local) < timedelta(hours=12) or local.date() == now.date():
        pattern = "H:i"
    else:
        pattern = "j M H:i" if local.year == now.year else "j M Y H:i"
    return time_with_tooltip(instant, date_format(local, pattern))


def exact(instant: datetime | None) -> str:
    """Format a datetime to the second, leaving out the date if it's today."""
    if instant is None:
        return NONE
    text = format_local_time(instant)
    day, _, time = text.partition(" ")
    today = format_local_time(timezone.now()).partition(" ")[0]
    return time_with_tooltip(instant, time if day == today else text)


def format_local_time(instant: datetime) -> str:
    """Format a datetime in local time, to the second. Without USE_TZ it's already local."""
    local = instant if timezone.is_naive(instant) else timezone.localtime(instant)
    return local.strftime("%Y-%m-%d %H:%M:%S")


def _local(instant: datetime) -> datetime:
    return timezone.localtime(_aware(instant))


def _aware(instant: datetime) -> datetime:
    # Without USE_TZ, the ORM's times are naive and local, but those of raw queries are aware.
    return timezone.make_aware(instant) if timezone.is_naive(instant) else instant


def time_with_tooltip(instant: datetime, text: str) -> SafeString:
    """Return ``text`` with the exact time as its tooltip."""
    return format_html(
        '<time datetime="{}" title="{}">{}</time>',
        instant.isoformat(),
        format_local_time(instant),
        text,
    )


def breakable(name: str) -> SafeString:
    """Allow line breaks after the dots in a job name, or in a sentence that contains one."""
    return format_html_join(mark_safe(".<wbr>"), "{}", ((part,) for part in name.split(".")))


def job_name(name: str) -> SafeString:
    """Like ``breakable``, with the last part in bold, because most names begin alike."""
    module, dot, function = name.rpartition(".")
    return format_html('{}<span class="pg-name">{}</span>', breakable(module + dot), function)


def shorten(text: str | None) -> str:
    """Cut a text of any length, such as an error message or a reason, for a table cell."""
    return Truncator(text or "").chars(_MAX_CELL_LENGTH)


def without_controls(html: str) -> SafeString:
    """Remove color codes and bidirectional controls from the text of rendered HTML.

    Logs and errors are full of color codes, and an unclosed override would reverse our own next
    sentence. Form values are kept, because they are posted back.
    """
    if _CONTROL.search(html):
        html = _MARKUP_OR_CONTROL.sub(lambda match: match[1] or "", html)
    return SafeString(html)


def short_class_name(path: str | None) -> str:
    """Return the name of an exception class without its module."""
    return (path or "").rpartition(".")[2]


def error_location(traceback: str | None) -> str:
    """Return ``file:line`` of the last frame in the project's own code, or an empty string."""
    frames = own_frames(traceback or "")
    return f"{frames[-1].path}:{frames[-1].line}" if frames else ""
