"""Recognize one value in its different spellings, so that an erasure misses none of them.

For example, the text "42" matches the number 42, and a UUID matches with or without dashes. Two
values match if they have the same ``_comparison_key``.

In stored arguments, a value that JSON has no type for is wrapped in a dict whose only key is a
*tag*, such as ``{"$typed": …}``. This has nothing to do with the tags of a job.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from ...arguments.codec import ARRAY_TAGS, TYPED, split_tag, untagged
from ...arguments.payloads import decode_stored, encode_value
from ...exceptions import UndecodablePayload
from ...parsing import parse_date, parse_datetime, parse_decimal, parse_duration, parse_time
from ...parsing.errors import clean_text
from .blanks import has_empty_collection
from .name_marks import find_core, has_same_core, with_plain_marks

_HEX: Final = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{32}"
_UUID: Final = re.compile(rf"(?<![0-9a-z])(?:{_HEX})(?![0-9a-z])", re.I)
_WHOLE_UUID: Final = re.compile(rf"(?:urn:uuid:|uuid\(.|[{{(])?({_HEX})['\"]?[)}}]?", re.I)
_EMAIL: Final = re.compile(r"[^\s@]+@[^\s@]+\.[^\s@]+")

_BOOLEANS: Final = {"true": True, "false": False}


class Spellings:
    """A value to search for, given as text or with its type.

    Attributes:
        stored: the ways in which an argument with the same spelling may be stored.
    """

    def __init__(self, value: Any) -> None:
        self.stored = [json.loads(encode_value(value, "value"))]
        if isinstance(value, list | tuple | set | frozenset):
            # The job may have stored the same items as a list, or as another kind of collection.
            _, items = split_tag(self.stored[0])
            self.stored = [items, *({tag: items} for tag in ARRAY_TAGS)]
        self.stored += [{TYPED: form} for form in self.stored]
        if has_empty_collection(value):
            # Leave this value to ``matches``. The search passes ``stored`` to PostgreSQL's
            # containment operator, and every list contains the empty one.
            self.stored = []
        text = with_plain_marks(str(value)).strip() if isinstance(value, str | int) else ""
        self._text_with_core = text if find_core(text) else None
        self._keys = {_comparison_key(value), _comparison_key(str(value))}
        if isinstance(value, str):
            self._keys.update(map(_comparison_key, _interpret(value)))
        elif isinstance(value, date | time):
            self._keys.add(_comparison_key(value.isoformat()))

    def matches(self, stored: Any) -> bool:
        """Return whether an argument, as it is stored, has this value."""
        try:
            return _comparison_key(untagged(decode_stored(stored))) in self._keys
        except UndecodablePayload:
            return False

    def is_spelled_by(self, value: Any) -> bool:
        """Like ``matches``, for the decoded argument of a Celery task, which can be anything."""
        try:
            return _comparison_key(value) in self._keys
        except (RecursionError, TypeError, ValueError):
            return False

    def resembles(self, value: Any) -> bool:
        """Return whether an argument that doesn't match may be this one with other separators."""
        if self._text_with_core is None or not isinstance(value, str | int):
            return False
        return has_same_core(self._text_with_core, with_plain_marks(str(value)).strip())


def spell_uuids(text: str) -> set[str]:
    """Return the text, and the text with its UUIDs in both cases, with and without dashes."""
    spellings: list[Callable[[UUID], str]] = [
        str,
        lambda uuid: uuid.hex,
        lambda uuid: str(uuid).upper(),
        lambda uuid: uuid.hex.upper(),
    ]
    bare = str(_read_uuid(text) or text)
    return {text, *(_respell(bare, spell) for spell in spellings)}


def locate_uuids(text: str) -> list[tuple[int, int]]:
    """Return the start and the end of each UUID in a text."""
    return [match.span() for match in _UUID.finditer(text)]


def _respell(text: str, spell: Callable[[UUID], str]) -> str:
    return _UUID.sub(lambda match: spell(UUID(match[0])), text)


def _read_uuid(text: str) -> UUID | None:
    match = _WHOLE_UUID.fullmatch(clean_text(text))
    return UUID(match[1]) if match else None


def _interpret(text: str) -> Iterator[Any]:
    """Yield the values that the text can stand for."""
    yield clean_text(text) or text
    with suppress(ValueError):
        # 0815 is a code and 4,2 may be a list. Neither should erase the data of number 815 or 4.2.
        if not re.match(r"0\d|.*,", clean_text(text)):
            yield parse_decimal(text)
    if text.lower() in _BOOLEANS:
        yield _BOOLEANS[text.lower()]
    for read in (parse_date, parse_datetime, parse_time, parse_duration):
        with suppress(ValueError):
            yield read(text)


def _comparison_key(value: Any) -> tuple[str, Any]:
    """Return a key that all spellings of a value share, and that no other value has."""
    if isinstance(value, str):
        text = with_plain_marks(value).strip()
        if uuid := _read_uuid(text):
            return "other", uuid
        return "other", text.lower() if _EMAIL.fullmatch(text) else text
    if isinstance(value, datetime):
        with suppress(ValueError):
            return "datetime", parse_datetime(value).timestamp()
    if isinstance(value, int | float | Decimal) and not isinstance(value, bool):
        return "number", parse_decimal(value)
    if isinstance(value, list | dict | tuple | set | frozenset):
        return "json", json.dumps(_as_json(value), sort_keys=True, default=str)
    return "other", value


def _as_json(value: Any) -> Any:
    """Convert tuples and sets to lists, and dict keys to strings. Sets are sorted."""
    if isinstance(value, dict):
        return {str(key): _as_json(element) for key, element in value.items()}
    if isinstance(value, set | frozenset):
        return sorted(map(_as_json, value), key=lambda element: (len(str(element)), str(element)))
    return list(map(_as_json, value)) if isinstance(value, list | tuple) else value
