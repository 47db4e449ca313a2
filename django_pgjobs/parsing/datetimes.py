"""Read dates, times and time zones.

The private functions take the remaining ``text`` to read, and the caller's original ``value``,
which only error messages use. A *wall* time is a naive local time, as a clock on the wall shows
it.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from difflib import get_close_matches
from functools import cache
from typing import Any, Final, Literal
from zoneinfo import ZoneInfo, available_timezones

from django.conf import settings
from django.utils.timezone import get_current_timezone, get_default_timezone

from .durations import parse_duration
from .errors import ParseError, clean_text, gettext_noop

_MONTHS: Final = (
    *("january", "february", "march", "april", "may", "june", "july"),
    *("august", "september", "october", "november", "december"),
)
_NOON: Final = 12
_DAYS_FROM_TODAY: Final = {"yesterday": -1, "today": 0, "tomorrow": 1}

_DATES: Final = tuple(
    re.compile(rf"{pattern}(?!\d)", re.I)
    for pattern in (
        r"(?P<year>\d{4})-(?P<month>\d\d?)-(?P<day>\d\d?)",
        # 20270228. No letter may follow, except the T before a time.
        r"(?P<year>\d{4})(?P<month>\d\d)(?P<day>\d\d)(?! ?[a-su-z])",
        r"(?P<day>\d\d?)\.(?P<month>\d\d?)\.(?P<year>\d{4})",
        r"(?P<day>\d\d?) (?P<month>[a-z]{3,9}) (?P<year>\d{4})",
        r"(?P<month>[a-z]{3,9})\.? (?P<day>\d\d?),? (?P<year>\d{4})",
    )
)
_TIME: Final = re.compile(
    r"(?P<hour>\d\d?)(?:(?P<colon>:?)(?P<minute>\d\d)"
    r"(?:(?P=colon)(?P<second>\d\d)(?:[.,](?P<fraction>\d+))?)?)?"
    r"(?: ?(?P<half>[ap])\.?m\b\.?)?(?![\d.,:])",
    re.I,
)
_BEFORE_TIME: Final = re.compile(r"^(?:,? |T)", re.I)
_OFFSET: Final = re.compile(r"([+-])([01]\d|2[0-3])(?::?([0-5]\d)(?::([0-5]\d))?)?")
#: A duration with an optional direction, such as "in 2h" or "2h ago". It starts with a unit or a
#: clock form, because a number alone could be seconds, a year or a Unix time.
_RELATIVE: Final = re.compile(
    r"(?:(?P<future>in |\+)|(?P<minus>-))?"
    r"(?P<duration>(?:pt?\d|[\d.,_]+ ?[a-z]|\d+:\d).*?)(?P<ago> ago)?"
)

_NO_DATE: Final = gettext_noop("%(value)s is not a date such as 2027-02-28.")
_NO_DATETIME: Final = gettext_noop(
    "%(value)s is not a date and time such as 2027-02-28 03:00, 2 hours ago or in 30 min."
)
_NO_TIME: Final = gettext_noop("%(value)s has no valid time of day, such as 03:30 or 3:30 pm.")


def parse_datetime(
    value: object,
    *,
    direction: Literal["past", "future"] | None = None,
    zone: tzinfo | None = None,
    now: datetime | None = None,
) -> datetime:
    """Read a point in time, and return it as an aware datetime. A date alone means midnight.

    Args:
        value: A datetime, a date, or text such as ``"2027-02-28 03:00"``, ``"tomorrow 9:00"``,
            ``"2 hours ago"`` or ``"in 2h"``.
        direction: Which way a bare duration such as ``"1h"`` points. None rejects it.
        zone: The time zone of a value without one. Defaults to the current time zone.
        now: What relative values refer to. Defaults to this machine's clock.
    """
    zone = zone or get_current_timezone()
    now = now or datetime.now(UTC)
    try:
        if isinstance(value, datetime):
            is_aware = value.utcoffset() is not None
            return value if is_aware else _localize(value, zone, suffix="", value=value)
        text = value.isoformat() if isinstance(value, date) else clean_text(value)
        day, rest = _split_date(text, now.astimezone(zone).date(), value)
        if day is None:
            return now.astimezone(UTC) + _read_relative_time(text.lower(), direction, value)
        if not rest:
            # Where a clock change skips or repeats midnight, fold 0 is still the day's start.
            return datetime.combine(day, time(), zone).astimezone(UTC).astimezone(zone)
        clock, suffix = _split_time(_BEFORE_TIME.sub("", rest), value)
        return _localize(datetime.combine(day, clock), zone, suffix, value)
    except OverflowError:
        raise ParseError(gettext_noop("%(value)s is out of range."), value) from None


def parse_absolute_time(value: str, zone: tzinfo) -> date | datetime:
    """Read a date or a time as ``parse_datetime`` does, unless it depends on today's date.

    A time without a zone stays naive. ``zone`` is only used to resolve an abbreviation like CET.
    """
    day, rest = _split_date(clean_text(value), today=None, value=value)
    if day is None:
        raise ParseError(_NO_DATE, value)
    if not rest:
        return day
    clock, suffix = _split_time(_BEFORE_TIME.sub("", rest), value)
    wall = datetime.combine(day, clock)
    return _localize(wall, zone, suffix, value) if suffix else wall


def from_project_time(value: Any) -> Any:
    """Make a naive datetime aware if ``USE_TZ`` is off. Other values are left to validation."""
    if isinstance(value, datetime) and value.utcoffset() is None and not settings.USE_TZ:
        return value.replace(tzinfo=get_default_timezone()).astimezone(UTC)
    return value


def parse_date(value: object) -> date:
    """Read a date without a time of day."""
    text = value.isoformat() if isinstance(value, date) else clean_text(value)
    day, rest = _split_date(text, datetime.now(get_current_timezone()).date(), value)
    if day is None or rest:
        raise ParseError(_NO_DATE, value)
    return day


def parse_time(value: object) -> time:
    """Read a time of day, with or without a UTC offset."""
    if isinstance(value, time):
        return value
    clock, suffix = _split_time(clean_text(value), value)
    offset = _read_offset(suffix)
    if suffix and offset is None:
        raise ParseError(_NO_TIME, value)
    return clock.replace(tzinfo=offset)


def parse_time_zone(value: object) -> ZoneInfo:
    """Read an IANA time zone name in any case. The result's ``key`` is the proper name."""
    if isinstance(value, ZoneInfo) and value.key:
        return value
    # The name of datetime.UTC and of a pytz zone is its str().
    text = clean_text(str(value) if isinstance(value, tzinfo) else value).replace(" ", "_")
    with suppress(KeyError, ValueError, TypeError, OSError):
        return ZoneInfo(text)
    names = _list_zones()
    if name := names.get("utc" if text.lower() == "z" else text.lower()):
        return ZoneInfo(name)
    cities = {key.rpartition("/")[2]: name for key, name in names.items()} | names
    close = get_close_matches(text.lower(), cities, n=1, cutoff=0.8)
    # Suggest nothing for an offset or an abbreviation: the closest to CEST is EST, another zone.
    if close and not re.search(r"[+-]\d|^[A-Z]{1,5}$", text):
        template = gettext_noop("Unknown time zone %(value)s. Did you mean '%(name)s'?")
        raise ParseError(template, value, name=cities[close[0]])
    raise ParseError(
        gettext_noop(
            "Unknown time zone %(value)s. Use an IANA name such as 'Europe/Berlin', not an "
            "offset or an abbreviation."
        ),
        value,
    )


@cache
def _list_zones() -> dict[str, str]:
    return {name.lower(): name for name in sorted(available_timezones())}


def _split_date(text: str, today: date | None, value: object) -> tuple[date | None, str]:
    """Return the date at the start of the text, if there is one, and the rest.

    Without ``today``, a word such as "tomorrow" is no date.
    """
    if today and (word := re.match("|".join(_DAYS_FROM_TODAY), text.lower())):
        return today + timedelta(days=_DAYS_FROM_TODAY[word[0]]), text[word.end() :]
    if re.match(r"\d\d?[/-]\d\d?[/-]\d|\d\d?\.\d\d?\.\d\d(?!\d)", text):
        template = gettext_noop(
            "%(value)s is ambiguous: the order of day, month and year varies by country. "
            "Write the year first, as in 2027-02-28."
        )
        raise ParseError(template, value)
    with suppress(ValueError):
        if week := re.match(r"\d{4}-?W\d\d(?:-?\d)?", text):
            return date.fromisoformat(week[0]), text[week.end() :]
        match = next(filter(None, (pattern.match(text) for pattern in _DATES)), None)
        if match is None:
            return None, text
        day = date(int(match["year"]), _month_number(match["month"]), int(match["day"]))
        return day, text[match.end() :]
    raise ParseError(gettext_noop("%(value)s names a date that does not exist."), value)


def _month_number(text: str) -> int:
    """Read a month's name, its abbreviation or its number. Raise ValueError for other text."""
    for number, name in enumerate(_MONTHS, 1):
        if name.startswith(text.lower()):
            return number
    return int(text)


def _split_time(text: str, value: object) -> tuple[time, str]:
    """Return the time of day at the start of the text, and the rest."""
    if match := _TIME.match(text):
        hour, minute, second = (int(match[part] or 0) for part in ("hour", "minute", "second"))
        if half := match["half"]:
            if not 1 <= hour <= _NOON:
                raise ParseError(_NO_TIME, value)
            hour = hour % _NOON + (_NOON if half in "pP" else 0)
        fraction = int((match["fraction"] or "")[:6].ljust(6, "0"))
        with suppress(ValueError):
            return time(hour, minute, second, fraction), text[match.end() :].strip()
    raise ParseError(_NO_TIME, value)


def _read_offset(text: str) -> timezone | None:
    if text.lower() in {"z", "utc", "gmt"}:
        return UTC
    match = _OFFSET.fullmatch(text)
    if match is None:
        return None
    sign, hours, minutes, seconds = match.groups("0")
    offset = timedelta(hours=int(hours), minutes=int(minutes), seconds=int(seconds))
    return timezone(-offset if sign == "-" else offset)


def _localize(wall: datetime, zone: tzinfo, suffix: str, value: object) -> datetime:
    """Add the time zone that ``suffix`` names, or else ``zone``."""
    # Payloads store a time as in "+01:00[Europe/Berlin]", where the offset says it all.
    if offset := _read_offset(re.sub(r"(?<=\d)\[.+\]$", "", suffix)):
        return wall.replace(tzinfo=offset)
    # Try both readings of the local time. Their offsets differ only when the clocks change, and
    # then an abbreviation such as CEST can choose between them.
    first, second = (wall.replace(tzinfo=zone, fold=fold) for fold in (0, 1))
    matching_suffix = [
        candidate for candidate in (first, second) if candidate.tzname() == suffix.upper()
    ]
    if suffix and not matching_suffix:
        if "/" not in suffix:
            template = gettext_noop(
                "%(value)s does not end in a UTC offset such as +01:00 or a time zone such as "
                "Europe/Berlin."
            )
            raise ParseError(template, value)
        return _localize(wall, parse_time_zone(suffix), suffix="", value=value)
    # The UTC offsets before and after a clock change. At any other time they are equal.
    before, after = (candidate.utcoffset() or timedelta(0) for candidate in (first, second))
    is_skipped = before < after
    is_repeated = before > after
    if is_skipped:
        template = gettext_noop("%(value)s does not exist in %(zone)s: the clocks skip that time.")
        raise ParseError(template, value, zone=zone)
    if is_repeated and len(matching_suffix) != 1:
        template = gettext_noop(
            "%(value)s occurs twice in %(zone)s, because the clocks go back. Add the UTC offset: "
            "%(first)s or %(second)s."
        )
        raise ParseError(template, value, zone=zone, first=f"{first:%z}", second=f"{second:%z}")
    return matching_suffix[0] if matching_suffix else first


def _read_relative_time(text: str, direction: str | None, value: object) -> timedelta:
    """Return how far after now a relative time is."""
    if text == "now":
        return timedelta(0)
    if re.fullmatch(r"\d\d?:\d\d(?::\d\d)?(?: ?[ap]m)?|\d\d? ?[ap]m", text):
        template = gettext_noop(
            "%(value)s has no date. Add one, as in today 03:00, or use units, as in 1h 30m."
        )
        raise ParseError(template, value)
    match = _RELATIVE.fullmatch(text)
    if match is None:
        raise ParseError(_NO_DATETIME, value)
    distance = parse_duration(match["duration"])
    is_future = bool(match["future"])
    is_past = bool(match["minus"] or match["ago"])
    if not (is_future or is_past):
        is_future = direction == "future"
        is_past = direction == "past"
    if is_future == is_past:
        template = gettext_noop("%(value)s needs one direction, as in 2 hours ago or in 2 hours.")
        raise ParseError(template, value)
    return distance if is_future else -distance
