"""Keep the text from ``format_html()`` and ``mark_safe()`` safe, so that no template escapes it.

Safe text is stored as any other string, which is all that keys, filters and the admin see. Its
*positions* are stored beside it: they count the strings of the encoded value, with the keys of
each dict in sorted order. Only a value's type gives it a position, and never its content.

A job's meta has the *marks* of its arguments, such as ``{"links": [[0, 2], "<digest>"]}``. SQL
may change a payload and leave the marks, so they count only if the digest fits. It covers the
safe strings. For an encrypted argument or a file it covers what the payload has in its place, so
that meta reveals nothing about the content.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from hashlib import sha256
from typing import Any, Final

from django.utils.functional import LazyObject, Promise
from django.utils.safestring import SafeData, SafeString

from ..schema.job_meta import SAFE_TEXT
from .codec import SCALARS, TYPED, Typed, from_json, split_tag, to_json

#: The tags that stand in for an argument's content.
_OPAQUE_TAGS: Final = ("$encrypted", "$file")

#: The note of a result that has the positions of its safe text. See typed_results.py.
SAFE_NOTE: Final = "@safe"
#: The same for a result whose objects have to be rebuilt.
SAFE_BESIDE_NOTE: Final = "@safe_beside"

Marks = dict[str, list[Any]]


def may_have_safe_text(values: Collection[Any]) -> bool:
    """Return whether storable values may contain safe text. This is cheaper than finding it."""
    if SCALARS.issuperset(map(type, values)):
        return False
    for value in values:
        if type(value) in SCALARS:
            continue
        if isinstance(value, (SafeData, Promise, LazyObject)):
            return True
        if isinstance(value, (dict, list, tuple, set, frozenset)) and may_have_safe_text(
            value.values() if isinstance(value, dict) else value
        ):
            return True
    return False


def find_safe_text(value: Any) -> list[int]:
    """Return the positions of the safe text in a value: plain data, or ``Typed``."""
    # The encoded form has the value's own string objects.
    strings = _list_strings(to_json(value, ("value",)))
    return [position for position, text in enumerate(strings) if isinstance(text, SafeData)]


def with_safe_text(value: Any, positions: Iterable[int]) -> Any:
    """Return a copy of a decoded value in which the strings at these positions are safe."""
    box = [to_json(value, ("value",))]
    wanted = set(positions)
    for position, (container, key) in enumerate(_locate_strings(box)):
        if position in wanted:
            container[key] = SafeString(container[key])
    return from_json(box[0])


def data_with_safe_text(data: Any, value: Any) -> Any:
    """Return the data of a value with objects, with the safe text that is beside those objects.

    An object is rebuilt by its class, which decides the types of its fields.
    """
    if not may_have_safe_text([value]):
        return data
    if isinstance(value, dict) and isinstance(data, dict):
        return {key: data_with_safe_text(part, value.get(key)) for key, part in data.items()}
    if isinstance(value, list | tuple) and type(data) in {list, tuple} and len(data) == len(value):
        return type(data)(map(data_with_safe_text, data, value))
    return value if value == data else data


def mark_arguments(arguments: Mapping[str, Any], plaintext: str, payload: str) -> Marks:
    """Return the marks of arguments that were encoded as ``plaintext``, stored as ``payload``."""
    encoded = json.loads(plaintext)
    stored = json.loads(payload)
    marks = {}
    for name, argument in arguments.items():
        if not may_have_safe_text([argument]):
            continue
        value = argument
        if split_tag(encoded[name])[0] == TYPED:
            typed = from_json(encoded[name])
            value = Typed(data_with_safe_text(typed.data, argument), typed.notes)
        if positions := find_safe_text(value):
            marks[name] = [positions, _digest(stored[name], positions)]
    return marks


def restore_safe_text(arguments: dict[str, Any], marks: Any, payload: Any) -> dict[str, Any]:
    """Return the arguments that were decoded from a parsed payload, with their safe text."""
    return arguments | {
        name: with_safe_text(arguments[name], positions)
        for name, positions in _select_fitting(marks, payload)
        if name in arguments
    }


def meta_for_new_form(meta: Any, before: Any, after: Mapping[str, Any]) -> Any:
    """Return a parsed meta for a payload whose arguments were encrypted again, but not changed."""
    if not meta or SAFE_TEXT not in meta:
        return meta
    marks = {
        name: [positions, _digest(after[name], positions)]
        for name, positions in _select_fitting(meta[SAFE_TEXT], before)
    }
    return {**meta, SAFE_TEXT: marks}


def _select_fitting(marks: Marks, payload: Mapping[str, Any]) -> Iterator[tuple[str, list[int]]]:
    """Yield the name and the positions of each argument that is still the one that was marked."""
    for name, (positions, digest) in marks.items():
        if name in payload and digest == _digest(payload[name], positions):
            yield name, positions


def _digest(stored: Any, positions: list[int]) -> str:
    strings = _list_strings(stored)
    tag, _content = split_tag(stored)
    if tag not in _OPAQUE_TAGS:
        strings = [strings[position] for position in positions if position < len(strings)]
    return sha256(json.dumps([tag, strings]).encode()).hexdigest()[:32]


def _list_strings(encoded: Any) -> list[str]:
    return [container[key] for container, key in _locate_strings([encoded])]


def _locate_strings(container: Any) -> Iterator[tuple[Any, Any]]:
    """Yield the list or dict that holds each string, with its index or key."""
    # jsonb doesn't keep the order of keys.
    for key in sorted(container) if isinstance(container, dict) else range(len(container)):
        if isinstance(container[key], str):
            yield container, key
        elif isinstance(container[key], (dict, list)):
            yield from _locate_strings(container[key])
