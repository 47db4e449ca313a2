"""Read stored values that have a *guard*, which 0.14.4 and earlier releases write.

A guard marks data with a tuple, a set, integer keys or an object. It changes nothing about the
value, so readers remove it. In a payload, it is an extra argument that only looks encrypted::

    {"$pgjobs": {"$encrypted": ["needs django-pgjobs 0.4", ""]}, "point": {"$tuple": [1, 2]}}

The guard of a step's result or a message encloses its JSON text in the same way. That of a job's
result encloses it in the tag of a result that wasn't stored.
"""

from __future__ import annotations

import json
from typing import Any, Final

from .codec import NOT_STORED_TAG, split_tag
from .payloads import not_stored_reason

#: The name of the extra argument.
GUARD_NAME: Final = "$pgjobs"

_VALUE_KEY_ID: Final = "needs django-pgjobs 0.4"
_PAYLOAD_GUARDS: Final = tuple(
    {"$encrypted": [key_id, ""]}
    for key_id in (_VALUE_KEY_ID, "needs django-pgjobs 0.9", "needs django-pgjobs 0.10")
)


def unguard_payload(payload: Any) -> Any:
    """Return a parsed payload without its guard."""
    if isinstance(payload, dict) and payload.get(GUARD_NAME) in _PAYLOAD_GUARDS:
        return {name: value for name, value in payload.items() if name != GUARD_NAME}
    return payload


def unguard_result(stored: Any) -> Any:
    """Return a parsed result without its guard."""
    tag, content = split_tag(stored)
    return content if tag == NOT_STORED_TAG and not_stored_reason(stored) is None else stored


def unguard_value(stored: str) -> Any:
    """Parse a step's result or a message, and return it without its guard."""
    match split_tag(value := json.loads(stored)):
        case "$encrypted", [key_id, text] if key_id == _VALUE_KEY_ID:
            return json.loads(text)
    return value
