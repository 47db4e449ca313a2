"""Keep an old worker from killing a job whose arguments have a type that it can't read.

During a deploy, old and new workers claim from the same queues. A *tag* is the key that marks a
type in stored JSON, as in ``{"$tuple": [1, 2]}``, and an unknown tag is a permanent error. But
every release requeues a job whose encryption key it lacks. So we add a *guard*, which looks like a
value that is encrypted with a key that nobody has. The old worker logs its key id, which says what
to do::

    {"$pgjobs": {"$encrypted": ["needs django-pgjobs 0.4", ""]}, "point": {"$tuple": [1, 2]}}

Workers that can read the type remove the guard. Tuples, sets and integer keys need release 0.4.
Pydantic models, dataclasses and enum members have the tag ``$typed``, and need later releases.

A result can't wait for a newer reader, so its guard makes it look like one that wasn't stored.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

from .codec import COLLECTION_TAGS, NOT_STORED_TAG, NOTED, PAIRS, TYPED, split_tag
from .payloads import encode, not_stored_reason

#: The key id in the guard for collections: tuples, sets, and dicts with integer keys.
_KEY_ID: Final = "needs django-pgjobs 0.4"

#: An extra argument, so that keys and searches can still read the others.
GUARD_NAME: Final = "$pgjobs"
_COLLECTION_GUARD: Final = {"$encrypted": [_KEY_ID, ""]}
#: For arguments that are to be rebuilt. Releases up to 0.8 remove only the guard above.
_TYPED_GUARD: Final = {"$encrypted": ["needs django-pgjobs 0.9", ""]}
#: For objects that 0.9 would rebuild differently, or not at all.
_NOTED_GUARD: Final = {"$encrypted": ["needs django-pgjobs 0.10", ""]}
_GUARDS: Final = (_COLLECTION_GUARD, _TYPED_GUARD, _NOTED_GUARD)

_MAY_HAVE_COLLECTION_TAG: Final = re.compile("|".join(map(re.escape, COLLECTION_TAGS)))


def needs_guard(text: str) -> bool:
    """Return whether an encoded payload or value has a type that old workers can't read."""
    return (
        "$" in text
        and _MAY_HAVE_COLLECTION_TAG.search(text) is not None
        and _has_collection_tag(json.loads(text))
    )


def _has_collection_tag(encoded: Any) -> bool:
    tag, content = split_tag(encoded)
    if tag == NOT_STORED_TAG:
        # A guarded result, such as in the outcome that a workflow has waited for.
        return False
    if isinstance(content, dict):
        content = list(content.values())
    return tag in COLLECTION_TAGS or (
        isinstance(content, list) and any(map(_has_collection_tag, content))
    )


def guard_payload(stored: str, plain: str) -> str:
    """Add the guard to a payload if necessary. ``plain`` is the payload before its encryption."""
    if TYPED in plain and any(
        split_tag(value)[0] == TYPED for value in json.loads(plain).values()
    ):
        has_notes_or_pairs = any(f'"{tag}":' in plain for tag in (NOTED, PAIRS))
        guard = _NOTED_GUARD if has_notes_or_pairs else _TYPED_GUARD
        return encode({GUARD_NAME: guard} | json.loads(stored))
    if needs_guard(plain):
        return encode({GUARD_NAME: _COLLECTION_GUARD} | json.loads(stored))
    return stored


def unguard_payload(payload: Any) -> Any:
    """Return a parsed payload without its guard."""
    if isinstance(payload, dict) and payload.get(GUARD_NAME) in _GUARDS:
        return {name: value for name, value in payload.items() if name != GUARD_NAME}
    return payload


def guard_result(text: str) -> str:
    """Enclose an encoded result, so that releases up to 0.6 read it as None."""
    return f'{{"{NOT_STORED_TAG}":{text}}}'


def unguard_result(stored: Any) -> Any:
    """Return a parsed result without its guard."""
    tag, content = split_tag(stored)
    return content if tag == NOT_STORED_TAG and not_stored_reason(stored) is None else stored


def guard_value(stored: str, plain: str) -> str:
    """Like ``guard_payload``, for a step's result or a message, which the guard encloses."""
    return encode({"$encrypted": [_KEY_ID, stored]}) if needs_guard(plain) else stored


def unguard_value(stored: str) -> Any:
    """Parse the result of ``guard_value``."""
    match split_tag(value := json.loads(stored)):
        case "$encrypted", [key_id, text] if key_id == _KEY_ID:
            return json.loads(text)
    return value
