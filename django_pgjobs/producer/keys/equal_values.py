"""Tell whether two values are the same once a database has stored them.

A form gives ``Decimal("19.9")`` and local time, and the row then gives ``Decimal("19.90")`` and
UTC. Unlike a unique key, this sees both values, so it can keep the texts "1.1" and "1.10" apart.
"""

from __future__ import annotations

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from django.utils.dateparse import parse_date, parse_datetime, parse_duration, parse_time

#: A model's attribute keeps the text that it was assigned, until the row is read again.
_PARSERS: Final[dict[type, Callable[[str], object]]] = {
    int: Decimal,
    float: Decimal,
    Decimal: Decimal,
    UUID: UUID,
    datetime: parse_datetime,
    date: parse_date,
    time: parse_time,
    timedelta: parse_duration,
}


def is_same_value(first: Any, second: Any) -> bool:
    """Return whether two decoded arguments are equal, however they are spelled, at any depth."""
    # A JSONField returns tuples as lists, and keys as text.
    if isinstance(first, list | tuple) and isinstance(second, list | tuple):
        return len(first) == len(second) and all(map(is_same_value, first, second))
    if isinstance(first, dict) and isinstance(second, dict):
        return is_same_value(_sorted_items(first), _sorted_items(second))
    if isinstance(first, AbstractSet) and isinstance(second, AbstractSet):
        return first == second or is_same_value(sorted(first, key=str), sorted(second, key=str))
    try:
        return _read_like(first, second) == _read_like(second, first)
    except (ValueError, ArithmeticError):
        return bool(first == second)


def _sorted_items(values: dict[Any, Any]) -> list[tuple[Any, Any]]:
    return sorted(values.items(), key=lambda item: str(item[0]))


def _read_like(value: object, other: object) -> object:
    """Return a value in a form that can be compared with ``other``."""
    if isinstance(value, str) and (parse := _PARSERS.get(type(other))):
        value = parse(value)
    if isinstance(value, float):
        return Decimal(repr(value))
    if isinstance(value, datetime) and value.tzinfo:
        # In the hour that DST repeats, a time never equals one in another zone.
        return value.astimezone(UTC)
    return value
