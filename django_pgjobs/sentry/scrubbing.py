"""Keep the arguments of a job that encrypts them out of Sentry's events."""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from typing import Any, Final
from urllib.parse import quote, quote_plus

from sentry_sdk.utils import safe_repr

_FILTERED: Final = "[Filtered]"

#: Shorter values are replaced only where they are a whole word.
_SHORTEST: Final = 4

#: Deeper values are dropped. This also ends a cycle.
_DEEPEST: Final = 12

#: The parts of an event that the project's code can put any value in.
_PARTS: Final = ("message", "logentry", "breadcrumbs", "extra", "tags", "user", "fingerprint")

_OWN_CONTEXTS: Final = frozenset({"trace", "runtime", "job"})


def scrub(event: Any, arguments: Iterable[Mapping[str, Any]]) -> None:
    """Remove an event's local variables, and replace the values of arguments in its texts."""
    exceptions = event.get("exception", {}).get("values", [])
    for owner in (event, *exceptions, *event.get("threads", {}).get("values", [])):
        for frame in (owner.get("stacktrace") or {}).get("frames", []):
            frame.pop("vars", None)
    texts = {form for text in _texts_of(list(arguments), 0) for form in _forms_of(text)}
    if not texts:
        return
    pattern = re.compile(
        "|".join(
            re.escape(text) if len(text) >= _SHORTEST else rf"(?<!\w){re.escape(text)}(?!\w)"
            for text in sorted(texts, key=len, reverse=True)
        ),
        re.IGNORECASE,
    )
    contexts = event.get("contexts", {})
    for owner, keys in (
        (event, _PARTS),
        (contexts, contexts.keys() - _OWN_CONTEXTS),
        *((one, ["value"]) for one in exceptions),
        *((one, ["description", "data", "tags"]) for one in event.get("spans", [])),
    ):
        for key in owner.keys() & keys:
            owner[key] = _replaced(owner[key], pattern, 0)


def _texts_of(value: Any, depth: int) -> Iterator[str]:
    """Yield the text of each scalar in a value."""
    if value is None or isinstance(value, bool) or depth > _DEEPEST:
        return
    if dataclasses.is_dataclass(value):
        value = [getattr(value, field.name) for field in dataclasses.fields(value)]
    elif hasattr(value, "model_dump"):
        value = vars(value)
    if isinstance(value, Mapping):
        value = list(value.values())
    if isinstance(value, list | tuple | set | frozenset):
        for item in value:
            yield from _texts_of(item, depth + 1)
    elif isinstance(value, bytes):
        yield from (repr(value)[2:-1], value.decode(errors="replace"))
    else:
        yield from (str(value), repr(value))


def _forms_of(text: str) -> set[str]:
    """Return a text as it would appear in a message, in JSON and in a URL."""
    raw = text.encode(errors="replace")
    forms = {text.strip(), json.dumps(text)[1:-1], quote(raw), quote_plus(raw)}
    return forms if text.strip("' ") else set()


def _replaced(value: Any, pattern: re.Pattern[str], depth: int) -> Any:
    if value is None or isinstance(value, bool | datetime):
        return value
    if depth > _DEEPEST:
        return _FILTERED
    if isinstance(value, Mapping):
        return {key: _replaced(item, pattern, depth + 1) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_replaced(item, pattern, depth + 1) for item in value]
    # The SDK would send the repr of any other object.
    text, count = pattern.subn(_FILTERED, value if isinstance(value, str) else safe_repr(value))
    return text if count else value
