"""Find Django settings that were meant to be ``PGJOBS``, or one of its keys."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterator, Mapping
from typing import Final

from django.conf import settings

from ..parsing.suggestions import find_misspelled
from .values import PgJobsSettings

_NAME: Final = re.compile(r"(?:DJANGO_)?PG_?JOBS?(?:_+(?P<key>.+))?")


def find_stray_settings() -> Iterator[tuple[str, str]]:
    """Yield the name of each such setting, and a key that it fails to set.

    A project may have its own settings with our prefix, or build ``PGJOBS`` from them. So only a
    key that exists, and that ``PGJOBS`` lacks, counts.
    """
    used = getattr(settings, "PGJOBS", {})
    if not isinstance(used, Mapping):
        return
    known = [field.name.upper() for field in dataclasses.fields(PgJobsSettings)]
    for name in dir(settings):
        if name == "PGJOBS" or (found := _NAME.fullmatch(name)) is None:
            continue
        value = getattr(settings, name)
        if found["key"] in known:
            keys = [found["key"]]
        elif any(value is one for one in used.values()):
            continue
        elif isinstance(value, Mapping):
            # With another suffix, it may be the settings for one of several environments.
            keys = [] if used and found["key"] else list(value)
        else:
            keys = [_key_meant_by(found["key"] or "", known)]
        if missing := [key for key in known if key in keys and key not in used]:
            yield name, missing[0]


def _key_meant_by(suffix: str, known: list[str]) -> str | None:
    suffix = suffix.removeprefix("WORKER_")
    for key in (suffix, f"DEFAULT_{suffix}"):
        if key in known:
            return key
    # With another word it is no typo, as in DATABASE_URL.
    return find_misspelled(suffix, [key for key in known if key.count("_") == suffix.count("_")])
