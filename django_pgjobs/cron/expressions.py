"""Read a cron expression as people type or paste it, and return the text to store."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from ..exceptions import InvalidSchedule
from ..utils.parsing import ParseError, parse_time_zone
from ..utils.parsing.suggestions import nearest
from .dialects import Translation, translate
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
_OTHER_SCHEDULER: Final = (
    "it looks like a line from another scheduler. Here, minutes come first, optional seconds come "
    "last, and there is no year field."
)
_QUOTES: Final = "\"'`\u2018\u2019\u201c\u201d\u201e "
_ZONE: Final = re.compile(r"(?:CRON_)?TZ ?= ?(\S+) (.*)", re.IGNORECASE)
_AWS: Final = re.compile(r"cron ?\((.*)\)", re.IGNORECASE)
_ZONE_LIKE: Final = re.compile(r"[A-Z]{1,5}|(?i:utc|gmt) ?[+-][\d:]+|[A-Z]\w+/[A-Z]\w+")
_FIELD_LIKE: Final = re.compile(r"[\d*?]|(sun|mon|tue|wed|thu|fri|sat)\b", re.IGNORECASE)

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
        normalized = _normalize(text, zone_prefix(zone))
    except CronError as error:
        raise invalid(expression, error) from None
    return normalized, zone


def split_cron_fields(normalized: str) -> list[str]:
    """Return the lowercase fields of a normalized cron expression, with ``*`` for ``?``."""
    return SHORTCUTS.get(normalized.lower(), normalized).lower().replace("?", "*").split()


def zone_prefix(zone: str | None) -> str:
    """Return the text that sets a time zone at the start of an expression."""
    return f"CRON_TZ={zone} " if zone else ""


def invalid(expression: object, problem: object) -> InvalidSchedule:
    """Return the error for an invalid expression."""
    return InvalidSchedule(f"The cron expression {expression!r} is invalid: {problem}")


# The scheduler reads the expression of each due schedule, and many tenants have the same one.
@lru_cache(maxsize=1024)
def _normalize(text: str, prefix: str) -> str:
    """Return the text to store for a shortcut, an interval or a cron line, or raise CronError.

    ``prefix`` is the line's ``CRON_TZ=…``, which the suggestions in error messages repeat.
    """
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
    if match := _AWS.fullmatch(text):
        lines = [
            translation
            for translation in translate(match[1].split())
            if translation.system == "AWS"
        ]
        problem = (
            _suggest_translations(lines, prefix)
            or "remove cron(…) and the year. Sunday is 0 here."
        )
        raise CronError(f"{problem} AWS uses UTC, unless the schedule names a time zone.")
    if len(text.split()) < _USUAL_FIELDS or text.startswith("@"):
        raise CronError(_explain_short_line(text.split()))
    return _normalize_line(text.split(), prefix)


def _normalize_line(fields: Sequence[str], prefix: str) -> str:
    """Normalize five or more fields, or raise CronError with the most helpful explanation."""
    problem = f"it has {len(fields)} fields. Use five, or six with seconds last."
    if len(fields) <= len(FIELDS):
        try:
            return normalize_fields(fields)
        except CronError as error:
            problem = str(error)
    if translations := translate(fields):
        raise CronError(_suggest_translations(translations, prefix))
    if len(fields) > _USUAL_FIELDS and "?" in {fields[3], fields[5]}:
        # A ? in these positions means that the line starts with seconds. It could not be
        # translated, so report what is wrong with the five fields after them.
        try:
            normalize_fields(fields[1:6])
        except CronError as error:
            problem = f"Also, {error}"
        raise CronError(f"{_OTHER_SCHEDULER} {problem}")
    raise CronError(_explain_ending(fields, prefix) or problem)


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


def _suggest_translations(translations: Sequence[Translation], prefix: str) -> str:
    """Return the error text that suggests our equivalents of another scheduler's line."""
    if not translations:
        return ""
    lines = " or ".join(
        f"{prefix + translation.expression!r} (if it is from {translation.system})"
        for translation in translations
    )
    differences = []
    if years := translations[0].years:
        differences.append(f"in every year, not only in {years}")
    if translations[0].needs_both_days:
        differences.append("when either day field matches, not only when both do")
    if differences:
        when = ", and ".join(differences)
        return f"{_OTHER_SCHEDULER} It has no equivalent: {lines} would run {when}."
    return f"{_OTHER_SCHEDULER} Write {lines}."


def _explain_ending(fields: Sequence[str], prefix: str) -> str:
    """Explain a line that has a time zone after the five fields, or a command as in a crontab."""
    rest = " ".join(fields[_USUAL_FIELDS:])
    if not re.search("[a-z]", rest, re.IGNORECASE) or _FIELD_LIKE.match(rest):
        return ""
    try:
        expression = normalize_fields(fields[:_USUAL_FIELDS])
    except CronError as error:
        return str(error)
    name = re.sub("^(CRON_)?TZ=", "", rest.strip("()[]"))
    try:
        prefix = zone_prefix(parse_time_zone(name).key)
        problem = "the time zone comes first"
    except ParseError as error:
        if _ZONE_LIKE.fullmatch(name):
            return f"it ends with {rest!r}, but a time zone comes first, after CRON_TZ=. {error}"
        problem = "a schedule runs a job, not a command"
    return f"it ends with {rest!r}, but {problem}. Write {prefix + expression!r}."
