"""Convert settings from the text that ``os.environ`` and django-environ deliver.

A setting's annotation in ``PgJobsSettings`` decides how it is read. ``kind`` is that annotation as
text, without "| None". A blank value counts as not set. A value of the wrong type is often
returned unchanged, so that ``validation`` can report it.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured

from .. import parsing
from ..parsing import ParseError

_READERS: Final[dict[str, Callable[[Any], Any]]] = {
    "bool": parsing.parse_boolean,
    "int": parsing.parse_integer,
    "float": lambda value: float(parsing.parse_decimal(value)),
    "timedelta": parsing.parse_duration,
}

#: Settings whose values are lowercase words.
_CHOICES: Final = frozenset({"secrets", "tracing", "keep_logs"})


def read_settings(
    fields: Iterable[dataclasses.Field[Any]], given: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the settings that are set, by field name. ``validation`` checks the results."""
    values: dict[str, Any] = {}
    for field in fields:
        key = field.name.upper()
        annotation = str(field.type)
        kind = annotation.removesuffix(" | None")
        value = given.get(key, "")
        value = value.strip() if isinstance(value, str) else value
        may_be_none = kind != annotation
        if may_be_none and (value is None or value in ("None", "none", "null")):
            values[field.name] = None
        elif value is not None and value != "":
            try:
                values[field.name] = _read(field.name, kind, value)
            except ParseError as error:
                raise ImproperlyConfigured(f"PGJOBS[{key!r}]: {error}") from None
    return values


def _read(name: str, kind: str, value: Any) -> Any:
    if name == "keep_language":
        return "jobs" if str(value).lower() == "jobs" else parsing.parse_boolean(value)
    if kind in _READERS:
        return parsing.parse_size(value) if name.endswith("_bytes") else _READERS[kind](value)
    if name == "alert_emails":
        return _split_addresses(_read_list(name, value))
    if kind.startswith("tuple"):
        return _read_list(name, value)
    if kind.startswith("Mapping"):
        return _read_dict(kind, value)
    return value.lower() if name in _CHOICES and isinstance(value, str) else value


def _read_list(name: str, value: Any) -> Any:
    """Convert text or a list to a tuple, without blank entries."""
    if isinstance(value, str):
        # Split at spaces too, unless the entries can contain them: limit names, and addresses
        # such as "Ann <ann@example.com>".
        return tuple(parsing.parse_list(value, spaces=not name.endswith(("_limits", "_emails"))))
    if not isinstance(value, list | tuple):
        return value
    entries = [entry for entry in value if entry is not None and str(entry).strip()]
    # Don't strip encryption keys. An encrypted value identifies its key by a hash of the key's
    # exact text, including any line break.
    if name == "encryption_keys":
        return tuple(entries)
    return tuple(entry.strip() if isinstance(entry, str) else entry for entry in entries)


def _split_addresses(entries: Any) -> Any:
    """Separate addresses that are joined with semicolons, as mail programs write them."""
    if not (isinstance(entries, tuple) and all(isinstance(entry, str) for entry in entries)):
        return entries
    # Split at most once between each two addresses.
    parts = (part for entry in entries for part in entry.split(";", entry.count("@") - 1))
    return tuple(part.strip("; ") for part in parts)


def _read_dict(kind: str, value: Any) -> Any:
    """Parse a dict that may be given as JSON, and any durations in it."""
    if kind.endswith(" | timedelta"):
        # This setting takes one duration or a dict, so try the duration first. If the value is
        # neither, validation names both forms.
        with suppress(ParseError):
            return parsing.parse_duration(value)
    if isinstance(value, str):
        # Leave invalid JSON for validation to report. The parser's error would quote the text,
        # which may contain a password.
        with suppress(ParseError):
            value = parsing.parse_json(value)
    if kind.startswith("Mapping[str, timedelta]") and isinstance(value, Mapping):
        return {name: parsing.parse_duration(duration) for name, duration in value.items()}
    return value
