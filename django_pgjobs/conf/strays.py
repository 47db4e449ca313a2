"""Find Django settings that were meant to be ``PGJOBS``, or one of its keys."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterator, Mapping
from typing import Final

from django.conf import settings

from ..parsing.suggestions import find_misspelled
from .default_settings import PgJobsSettings

_NAME: Final = re.compile(r"(?:DJANGO_)?PG_?JOBS?(?:_+(?P<key>.+))?")


def find_stray_settings() -> Iterator[tuple[str, str]]:
    """Yield the name of each misplaced setting, and a key of ``PGJOBS`` that it fails to set.

    A project may have its own settings with our prefix, or build ``PGJOBS`` from them. So only a
    key that exists, and that ``PGJOBS`` lacks, counts.
    """
    pgjobs = getattr(settings, "PGJOBS", {})
    if not isinstance(pgjobs, Mapping):
        return
    valid_keys = [field.name.upper() for field in dataclasses.fields(PgJobsSettings)]
    for name in dir(settings):
        if name == "PGJOBS" or (match := _NAME.fullmatch(name)) is None:
            continue
        value = getattr(settings, name)
        if match["key"] in valid_keys:
            # A key was written as a setting of its own, such as PGJOBS_CONCURRENCY.
            keys = [match["key"]]
        elif any(value is configured for configured in pgjobs.values()):
            # The project uses this setting to build PGJOBS.
            continue
        elif isinstance(value, Mapping):
            # A dict under a misspelled name, such as PG_JOBS. If PGJOBS is set, ignore a name with
            # a suffix, such as PGJOBS_STAGING, which may hold another environment's settings.
            keys = [] if pgjobs and match["key"] else list(value)
        else:
            # A key with another number of words, such as DATABASE_URL, is not a typo.
            suffix = match["key"] or ""
            similar = [key for key in valid_keys if key.count("_") == suffix.count("_")]
            keys = [find_misspelled(suffix, similar)]
        if missing := [key for key in valid_keys if key in keys and key not in pgjobs]:
            yield name, missing[0]
