"""Numbers, sizes and booleans."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

from ..utils.decimals import own_arithmetic
from .errors import ParseError, clean_text, gettext_noop

#: An unsigned number, for use in other patterns. ``parse_decimal`` decides if a match is valid.
NUMBER: Final = r"[.,]?[0-9]+(?:[.,_][0-9]+)*"

_PLAIN: Final = re.compile(r"[+-]?(?:\d+(?:_\d+)*(?:[.,]\d+|\.)?|[.,]\d+)(?:[eE][+-]?\d{1,3})?")
_WITH_THOUSANDS: Final = re.compile(r"[+-]?[1-9]\d{0,2}(?:,\d{3})+(?:\.\d+)?")
#: A number such as 1,000 or 1.000. ``%s`` is replaced by the pattern of the separator.
_AMBIGUOUS_NUMBER: Final = r"[+-]?[1-9]\d{0,2}%s\d{3}"

_SIZE: Final = re.compile(rf"({NUMBER}) ?(?:([kmgt])i?b?|b|bytes?|)")

_TRUE: Final = ("true", "t", "yes", "y", "on", "ok", "1")
_FALSE: Final = ("false", "f", "no", "n", "off", "0")


def parse_decimal(value: object, *, marks: str = ",") -> Decimal:
    """Read a finite number, with a decimal point or a decimal comma.

    ``marks`` are the characters that are ambiguous before exactly three digits, as in ``1,000``.
    """
    if isinstance(value, int | float | Decimal) and not isinstance(value, bool):
        number = Decimal(str(value) if isinstance(value, float) else value)
        if number.is_finite():
            return number
    text = clean_text(value)
    if re.fullmatch(_AMBIGUOUS_NUMBER % f"[{marks}]", text):
        raise ParseError(
            gettext_noop(
                "%(value)s is ambiguous: the separator can mark thousands or decimals. "
                "Write %(whole)s or %(fraction)s."
            ),
            value,
            whole=text[:-4] + text[-3:],
            fraction=f"{text[:-4]}.{text[-3:]}".rstrip("0").rstrip("."),
        )
    if _WITH_THOUSANDS.fullmatch(text):
        return Decimal(text.replace(",", ""))
    if _PLAIN.fullmatch(text):
        return Decimal(text.replace(",", "."))
    raise ParseError(gettext_noop("%(value)s is not a number such as 12 or 0.5."), value)


def parse_integer(value: object) -> int:
    """Read a whole number, such as ``10``, ``"007"`` or ``"10_000"``."""
    if type(value) is int:
        return value
    if re.fullmatch(_AMBIGUOUS_NUMBER % "[.,]", text := clean_text(value)):
        template = gettext_noop("%(value)s is ambiguous. Write %(whole)s, without a separator.")
        raise ParseError(template, value, whole=text[:-4] + text[-3:])
    try:
        number = parse_decimal(value)
    except ParseError:
        raise ParseError(gettext_noop("%(value)s is not a number such as 12."), value) from None
    if number != number.to_integral_value():
        raise ParseError(gettext_noop("%(value)s is not a whole number."), value)
    return int(number)


def parse_size(value: object) -> int:
    """Read a number of bytes, or a size such as ``"512 MB"``. As in PostgreSQL, 1 kB is 1024."""
    if isinstance(value, int | float) and not isinstance(value, bool):
        return parse_integer(value)
    match = _SIZE.fullmatch(clean_text(value).lower())
    if match is None:
        raise ParseError(gettext_noop("%(value)s is not a size such as 64 kB or 2 GB."), value)
    number, prefix = match.groups()
    if prefix is None:
        return parse_integer(number)
    with own_arithmetic():
        return int(parse_decimal(number) * 1024 ** ("kmgt".index(prefix) + 1))


def parse_boolean(value: object) -> bool:
    """Read true or false, yes or no, on or off, 1 or 0, in any case."""
    if isinstance(value, int) and value in {0, 1}:
        return bool(value)
    text = clean_text(value).lower()
    if text not in _TRUE + _FALSE:
        raise ParseError(gettext_noop("%(value)s is neither true nor false."), value)
    return text in _TRUE
