"""Read a cron expression as people type or paste it, and return the text to store."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from ..exceptions import InvalidSchedule
from ..parsing.suggestions import nearest
from .fields import FIELDS, CronError, normalize_fields
from .intervals import read_interval

SHORTCUTS: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}

_MAX_LENGTH: Final = 500
_USUAL_FIELDS: Final = 5
_LAYOUT: Final = (
    "Minutes come first, optional seconds come last, and Sunday is 0 or 7, so a line from Spring, "
    "Quartz or AWS must be rewritten. No year or command may follow, and a time zone comes first, "
    "as in 'CRON_TZ=UTC 0 6 * * *'."
)
_QUOTES: Final = "\"'`\u2018\u2019\u201c\u201d\u201e "
_ZONE: Final = re.compile(r"(?:CRON_)?TZ ?= ?(\S+) (.*)", re.IGNORECASE)

#: croniter's random fields and Jenkins's hashed ones, such as R or H(0-10).
_RANDOM: Final = re.compile(r"(^|[ ,])[rh]($|[ ,(/])", re.IGNORECASE)


def read_expression(expression: str) -> tuple[str, str | None]:
    """Return a normalized cron expression or interval, and the zone in its ``CRON_TZ=`` prefix.

    Raises:
        InvalidSchedule: the expression is invalid.
    """
    if not isinstance(expression, str):
        raise invalid(
            expression, "it must be a string, such as '0 6 * * *'. For an interval, use every=…."
        )
    if len(expression) > _MAX_LENGTH:
        raise invalid(expression[:20] + "…", f"it has more than {_MAX_LENGTH} characters.")
    # Collapse the whitespace, and drop a trailing comment and the quotes around the line.
    text = " ".join(expression.split()).partition(" # ")[0].strip(_QUOTES)
    zone = None
    if match := _ZONE.fullmatch(text):
        zone = match[1].strip(_QUOTES)
        text = match[2].strip(_QUOTES)
    try:
        normalized = _normalize(text)
    except CronError as error:
        raise invalid(expression, error) from None
    return normalized, zone


def split_cron_fields(normalized: str) -> list[str]:
    """Return the lowercase fields of a normalized cron expression, with ``*`` for ``?``."""
    return SHORTCUTS.get(normalized.lower(), normalized).lower().replace("?", "*").split()


def invalid(expression: object, problem: object) -> InvalidSchedule:
    """Return the error for an invalid expression."""
    return InvalidSchedule(f"The cron expression {expression!r} is invalid: {problem}")


# The scheduler reads the expression of each due schedule, and many tenants have the same one.
@lru_cache(maxsize=1024)
def _normalize(text: str) -> str:
    """Return the text to store for a shortcut, an interval or a cron line, or raise CronError."""
    if text.lower() in SHORTCUTS:
        return text
    if (interval := read_interval(text)) is not None:
        return str(interval)
    # Remove the spaces around commas, dashes and slashes, and turn an en dash into a hyphen.
    text = text.replace(" / ", "/")
    text = re.sub(r" ?\u2013 ?| - ", "-", text)
    text = re.sub(r" ?, ?", ",", text)
    if not text.isascii():
        odd = next(character for character in text if not character.isascii())
        raise CronError(f"it has the character {odd!a}, which is not ASCII.")
    if _RANDOM.search(text):
        raise CronError("random (R) and hashed (H) fields are not allowed. Use jitter instead.")
    fields = text.split()
    if len(fields) < _USUAL_FIELDS or text.startswith("@"):
        raise CronError(_explain_short_line(fields))
    return _normalize_line(fields)


def _normalize_line(fields: Sequence[str]) -> str:
    """Normalize five or more fields. An error about a longer line also explains our layout."""
    if len(fields) > len(FIELDS):
        raise CronError(f"it has {len(fields)} fields, not five or six. {_LAYOUT}")
    try:
        return normalize_fields(fields)
    except CronError as error:
        if len(fields) > _USUAL_FIELDS:
            raise CronError(f"{error} {_LAYOUT}") from None
        raise


def _explain_short_line(fields: Sequence[str]) -> str:
    word = fields[0].lower() if fields else ""
    if word == "@reboot":
        return "there is no @reboot. Enqueue the job from your deploy script instead."
    if word in SHORTCUTS:
        return f"it has more text after {word}. Use only {word!r}, or five fields."
    if word.startswith("@") or word.isalpha():
        close = nearest("@" + word.lstrip("@"), SHORTCUTS)
        guess = f"Did you mean {close!r}? " if close else ""
        return f"{guess}Use five fields, '@every 5 minutes', or one of {', '.join(SHORTCUTS)}."
    return (
        "it needs five fields with spaces between them (minute, hour, day of the month, month and "
        f"day of the week), but has {len(fields)}. For example, '30 6 * * *' is every day at 6:30."
    )
