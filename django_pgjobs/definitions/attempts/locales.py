"""Run a job in its *locale*: the language and time zone that were active when it was enqueued."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC
from typing import Any

from django.conf import settings
from django.utils import timezone, translation

from ...schema.job_meta import ACTIVE_ZONE, LANGUAGE, read_meta_entry


def describe_locale() -> dict[str, str]:
    """Return the entries for a new job's meta. A default needs no activation, so it has none."""
    entries = {}
    language = translation.get_language() if settings.USE_I18N else None
    if language is not None and language != settings.LANGUAGE_CODE:
        entries[LANGUAGE] = language
    zone: object = timezone.get_current_timezone()
    # A fixed offset has no IANA name.
    zone_name = "UTC" if zone is UTC else getattr(zone, "key", None)
    if zone_name is not None and zone_name != settings.TIME_ZONE:
        entries[ACTIVE_ZONE] = zone_name
    return entries


@contextmanager
def override_locale(meta: Mapping[str, Any]) -> Iterator[None]:
    """Run the block with the locale in ``meta``, so that its new jobs don't get the caller's."""
    with translation.override(meta.get(LANGUAGE)), timezone.override(meta.get(ACTIVE_ZONE)):
        yield


def activate_locale(meta: str) -> None:
    """Activate the locale in a job's JSON meta for the current context."""
    if (language := read_meta_entry(meta, LANGUAGE)) is not None:
        translation.activate(language)
    if (zone := read_meta_entry(meta, ACTIVE_ZONE)) is not None:
        timezone.activate(zone)
