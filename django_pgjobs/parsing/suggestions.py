"""Spelling suggestions for error messages about unknown names."""

from __future__ import annotations

import re
from collections.abc import Collection
from difflib import get_close_matches
from typing import Final

#: Our equivalents of Celery and django.tasks options, which spelling alone would not find.
SYNONYMS: Final = {
    "countdown": "delay",
    "dont_autoretry_for": "discard_on",
    "eta": "at",
    "headers": "meta",
    "rate_limit": "limits",
    "run_after": "at",
    "soft_time_limit": "timeout",
    "time_limit": "timeout",
}

#: The most names that one message lists.
_LISTED: Final = 200


def suggest(name: str, known: Collection[str]) -> str:
    """Return a sentence that suggests the closest known name, or else lists them."""
    if close := nearest(name, known):
        return f"Did you mean {close!r}?"
    more = f" and {len(known) - _LISTED:,} more" if len(known) > _LISTED else ""
    return f"Known: {', '.join(list(known)[:_LISTED]) or 'none'}{more}."


def nearest(name: str, known: Collection[str]) -> str | None:
    """Return the known name that was probably meant, if there is one."""
    if name in SYNONYMS and SYNONYMS[name] in known:
        return SYNONYMS[name]
    by_lower = {candidate.lower(): candidate for candidate in known}
    close = get_close_matches(name.lower(), by_lower, n=1)
    return by_lower[close[0]] if close else None


def find_misspelled(name: str, known: Collection[str]) -> str | None:
    """Like ``nearest``, but strict enough for an alert. ``part-2`` is no typo of ``part-1``."""
    numbers = re.findall(r"\d+", name)
    candidates = {
        candidate.strip().lower(): candidate
        for candidate in known
        if re.findall(r"\d+", candidate) == numbers
    }
    close = get_close_matches(name.strip().lower(), candidates, n=1, cutoff=0.8)
    return candidates[close[0]] if close and name not in known else None
