"""Read stored values that have a *version stamp*. Nothing writes one, but ciphertext may hold one.

A stamp marks data with a tuple, a set, integer keys or an object. It changes nothing about the
value, so readers remove it. In a payload, it is an extra argument that only looks encrypted::

    {"$pgjobs": {"$encrypted": ["needs django-pgjobs <version>", ""]}, "xy": {"$tuple": [1, 2]}}

The stamp of a step's result or a message encloses its JSON text in the same way. That of a job's
result encloses it in the tag of a result that wasn't stored.
"""

from __future__ import annotations

import json
from typing import Any, Final

from .codec import NOT_STORED_TAG, split_tag
from .payloads import not_stored_reason

#: The name of the extra argument.
STAMP_NAME: Final = "$pgjobs"

#: Stands where ciphertext has the id of its key, which never contains a space.
_NOTICE: Final = "needs django-pgjobs "


def unstamp_payload(payload: Any) -> Any:
    """Return a parsed payload without its stamp."""
    if isinstance(payload, dict) and STAMP_NAME in payload and _open(payload[STAMP_NAME]) == "":
        return {name: value for name, value in payload.items() if name != STAMP_NAME}
    return payload


def unstamp_result(stored: Any) -> Any:
    """Return a parsed result without its stamp."""
    tag, content = split_tag(stored)
    return content if tag == NOT_STORED_TAG and not_stored_reason(stored) is None else stored


def unstamp_value(stored: str) -> Any:
    """Parse a step's result or a message, and return it without its stamp."""
    value = json.loads(stored)
    text = _open(value)
    return value if text is None else json.loads(text)


def _open(value: Any) -> str | None:
    """Return the text that a stamp encloses, or None if the value is no stamp."""
    match split_tag(value):
        case "$encrypted", [str(key_id), str(text)] if key_id.startswith(_NOTICE):
            return text
    return None
