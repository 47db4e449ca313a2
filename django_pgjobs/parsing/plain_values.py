"""Plain strings and numbers from the values that Django code has: choices, decimals, lazy text."""

from __future__ import annotations

import sys
from dataclasses import fields
from decimal import Decimal
from typing import Any

from django.utils.functional import LazyObject, Promise


def from_numpy(value: Any) -> Any:
    """Return one of NumPy's numbers or booleans as a built-in type, and other values unchanged."""
    # Don't import NumPy. If it isn't loaded, this is issubclass(…, ()), which is always False.
    is_numpy = issubclass(type(value), getattr(sys.modules.get("numpy"), "generic", ()))
    # NumPy's durations are integers too, but converting one would lose its unit.
    return value.item() if is_numpy and value.dtype.kind in "biuf" else value


def plain(value: Any) -> Any:
    """Return a string or a number as a built-in type. Other values are left to validation.

    Lazy translations are returned unchanged too: a name or a key must not depend on the active
    language.
    """
    value = from_numpy(value)
    if isinstance(value, bool) or not isinstance(value, (str, int, Decimal)):
        return value
    if isinstance(value, LazyObject):
        # A lazy object poses as its value, which isinstance() has just made it load.
        return plain(value._wrapped)
    if isinstance(value, str):
        # str() and f-strings would show an enum member's name.
        return str.__str__(value)
    if isinstance(value, int):
        return int(value)
    # float() raises for a signaling NaN.
    if value.is_snan():
        return value
    # int() would take very long for a huge exponent.
    is_whole = abs(float(value)) < 2**64 and value == int(value)
    return int(value) if is_whole else float(value)


def plain_label(value: Any) -> Any:
    """Like ``plain``, for text that people read. Lazy text is evaluated in the active language."""
    return plain(str(value) if isinstance(value, Promise) else value)


def make_plain(options: Any) -> None:
    """Apply ``plain`` to the constructor arguments of a frozen dataclass."""
    for field in fields(options):
        if field.init:
            object.__setattr__(options, field.name, plain(getattr(options, field.name)))
