"""Run a job in its *locale*: the language and time zone that were active when it was enqueued."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, timedelta, tzinfo
from datetime import timezone as fixed_offset
from typing import Any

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
    name = "UTC" if zone is UTC else getattr(zone, "key", None)
    if name is not None and name != settings.TIME_ZONE:
        entries[ACTIVE_ZONE] = name
    elif name is None and isinstance(zone, fixed_offset):
        entries[ACTIVE_ZONE] = [zone.utcoffset(None).total_seconds(), zone.tzname(None)]
    return entries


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


def _read_zone(stored: str | list[Any]) -> str | tzinfo:
    """Read a zone's IANA name, or the seconds and the label of a fixed offset."""
    if isinstance(stored, str):
        return stored
    seconds, label = stored
    return fixed_offset(timedelta(seconds=seconds), label)
