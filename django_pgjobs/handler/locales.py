"""Run a job in its *locale*: the language and time zone that were active when it was enqueued."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta, tzinfo
from datetime import timezone as fixed_offset
from typing import Any, NoReturn
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from django.conf import settings
from django.utils import timezone, translation

from ..adapters.django import LOCALES, peek_locale
from ..schema.job_meta import ACTIVE_ZONE, LANGUAGE, read_meta_entry


def describe_locale() -> dict[str, Any]:
    """Return the entries for a new job's meta. A default needs no activation, so it has none."""
    entries: dict[str, Any] = {}
    # Asking Django for the defaults would take a third of the time of prepare().
    may_have_language, may_have_zone = peek_locale() if LOCALES.holds else (True, True)
    if may_have_language:
        language = translation.get_language()
        if language not in {None, settings.LANGUAGE_CODE} and settings.USE_I18N:
            entries[LANGUAGE] = language
    if not may_have_zone:
        return entries
    zone: tzinfo = timezone.get_current_timezone()
    name = _find_name(zone)
    if name is None:
        # Of a zone without a name, only the present offset can be stored.
        now = datetime.now(zone)
        offset = now.utcoffset() or timedelta(0)
        entries[ACTIVE_ZONE] = [offset.total_seconds(), now.tzname() or now.strftime("%z")]
    elif name != settings.TIME_ZONE:
        entries[ACTIVE_ZONE] = name
    return entries


def _find_name(zone: tzinfo) -> str | None:
    """Return the IANA name of a zone from zoneinfo, pytz or dateutil."""
    if zone is UTC:
        return "UTC"
    if name := getattr(zone, "key", None) or getattr(zone, "zone", None):
        return str(name)
    # dateutil knows only the path of the zone's file, which is relative if that is its own copy.
    name = str(getattr(zone, "_filename", "")).rpartition("/zoneinfo/")[2]
    return name if re.fullmatch(r"\w[\w/+-]*", name) else None


class _MissingZone(tzinfo):
    """Stands in for a zone that this machine lacks, so that only a job that uses it fails."""

    def __init__(self, key: str) -> None:
        self.key = key

    def utcoffset(self, _instant: datetime | None) -> NoReturn:
        raise ZoneInfoNotFoundError(
            f"This job was enqueued in the time zone {self.key}, which this worker lacks. "
            "Install or upgrade the tzdata package."
        )

    dst = utcoffset

    def tzname(self, instant: datetime | None) -> str:
        # Django asks without a time for the name of the zone.
        return self.key if instant is None else self.utcoffset(instant)


@contextmanager
def override_locale(meta: Mapping[str, Any]) -> Iterator[None]:
    """Run the block with the locale in ``meta``, so that its new jobs don't get the caller's."""
    zone = _read_zone(meta[ACTIVE_ZONE]) if ACTIVE_ZONE in meta else None
    with translation.override(meta.get(LANGUAGE)), timezone.override(zone):
        yield


def activate_locale(meta: str) -> None:
    """Activate the locale in a job's JSON meta for the current context."""
    if (language := read_meta_entry(meta, LANGUAGE)) is not None:
        translation.activate(language)
    if (zone := read_meta_entry(meta, ACTIVE_ZONE)) is not None:
        timezone.activate(_read_zone(zone))


def _read_zone(stored: str | list[Any]) -> tzinfo:
    """Read a zone's IANA name, or the seconds and the label of a fixed offset."""
    if isinstance(stored, str):
        try:
            return ZoneInfo(stored)
        except ZoneInfoNotFoundError:
            return _MissingZone(stored)
    seconds, label = stored
    return fixed_offset(timedelta(seconds=seconds), label)
