"""Convert arguments to and from the text in a form field, using the parameter's type.

``88412`` is a number for ``order_id: int`` and a string for ``code: str``. Without an annotation,
the type of the current value is used. Without either, valid JSON is parsed as JSON.
"""

from __future__ import annotations

import inspect
import json
import types
from collections.abc import Callable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal, InvalidOperation
from typing import Any, Final, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from django.utils.dateparse import parse_duration

from .payloads import encode_value


def text_of(value: Any) -> str:
    """Format a value as a user would type it."""
    if isinstance(value, str):
        return value
    if isinstance(value, datetime | date | time):
        return value.isoformat()
    if isinstance(value, Decimal | UUID | timedelta):
        return str(value)
    return json.dumps(json.loads(encode_value(value, "value")), ensure_ascii=False)


def value_of(text: str, kind: type | None) -> Any:
    """Parse user input as ``kind`` (None if unknown), or raise ValueError."""
    if kind is str:
        return text
    reader = _READERS.get(kind) if kind else None
    if reader is not None:
        try:
            return reader(text.strip())
        except InvalidOperation:
            raise ValueError(text) from None
    try:
        value = json.loads(text)
    except (ValueError, RecursionError):
        if kind is None:
            return text
        raise ValueError(text) from None
    if kind is not None and not _is_of(value, kind):
        raise ValueError(text)
    return value


def kinds_of(function: Callable[..., Any], now: Mapping[str, Any]) -> dict[str, type | None]:
    """Return the type of each handler parameter, and of each current argument in ``now``."""
    declared = _hints_of(function)
    names = [*inspect.signature(function).parameters, *now]
    return {name: _kind_of(declared.get(name), now.get(name)) for name in names}


def _hints_of(function: Callable[..., Any]) -> dict[str, Any]:
    try:
        return get_type_hints(function)
    except Exception:
        # An annotation may use a name imported only for type checking, or run code that raises.
        return {}


def _kind_of(annotation: Any, value: Any) -> type | None:
    if get_origin(annotation) in {Union, types.UnionType}:
        options = [one for one in get_args(annotation) if one is not types.NoneType]
        annotation = options[0] if len(options) == 1 and value is not None else None
    kind = get_origin(annotation) or annotation
    if kind in _TYPES:
        return kind  # type: ignore[no-any-return]
    return type(value) if type(value) in _TYPES else None


def _is_of(value: Any, kind: type) -> bool:
    if kind is float:
        return type(value) in {int, float}
    return type(value) is kind


def _read_duration(text: str) -> timedelta:
    duration = parse_duration(text)
    if duration is None:
        raise ValueError(text)
    return duration


_READERS: Final[dict[type, Callable[[str], Any]]] = {
    datetime: datetime.fromisoformat,
    date: date.fromisoformat,
    time: time.fromisoformat,
    timedelta: _read_duration,
    Decimal: Decimal,
    UUID: UUID,
}

#: Types of arguments that can be stored.
_TYPES: Final = frozenset({str, int, float, bool, list, dict, *_READERS})
