"""Read arguments from a form, a command line or JSON, by the handler's annotations.

``88412`` is a number for ``order_id: int`` and a string for ``code: str``. Without an annotation,
the type of the current value or the default is used. Without these, valid JSON is read as JSON.

There are two kinds of input. ``read_argument`` and ``read_alternatives`` parse the text of one
argument. ``read_arguments`` and ``read_value`` convert values that ``read_json`` has already
parsed. Both kinds end in ``_convert_to_any``, which tries each type that the annotation allows.
"""

from __future__ import annotations

import json
import math
import re
import types
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, EnumType
from typing import Any, Final, Literal, Union, get_args, get_origin
from unicodedata import is_normalized
from uuid import UUID

from django.conf import settings
from django.utils.timezone import get_current_timezone

from .. import parsing
from ..exceptions import InvalidPayload, UndecodablePayload
from ..parsing import ParseError
from ..parsing.errors import clean_text, gettext_noop
from .catalogs import underlying_type
from .codec import TYPED, EnteredFloat, Typed, has_collection_tag, untagged
from .payloads import allowing_nul, decode_stored, encode_value
from .signatures import parameter_annotation, read_signature

_LISTS: Final = (list, Sequence, Collection, Iterable)
_NULLS: Final = ("null", "None")
#: An id as a page may show it, such as "#88412" or "88,412".
_DISPLAYED_ID: Final = re.compile("#[0-9]{1,19}|#?-?[0-9]{1,3}(?:[, ][0-9]{3}){1,6}")

#: The start of what was meant as JSON: ``{`` before a quote or ``key:``, or ``[`` before a quote
#: or a bracket. The quotes may be typographic.
_LIST_OR_DICT_START: Final = re.compile(
    r"""\s*(?:\{\s*(?:["'\u201c\u2018]|\w+\s*:)|\[\s*["'\u201c\u2018{\[])"""
)


def read_json(text: str) -> Any:
    """Read JSON for ``read_arguments``, or raise ParseError."""
    return parsing.parse_json(text, parse_float=_keep_digits)


def _keep_digits(text: str) -> float:
    """Parse a JSON float and keep its text, so that it can still become an exact Decimal."""
    number = EnteredFloat(text)
    number.text = text
    # Drop the text of 1e999999 or 1e-999999: an exact number could be too large to calculate with.
    return number if 0 < abs(number) < math.inf or "e" not in text.lower() else float(text)


def format_input_text(value: Any) -> str:
    """Format a value as a user would type it."""
    value = untagged(value)
    if isinstance(value, str):
        return value
    if isinstance(value, datetime | date | time):
        return value.isoformat()
    if isinstance(value, Decimal | UUID | timedelta):
        return str(value)
    return json.dumps(json.loads(encode_value(Typed(value), "value"))[TYPED], ensure_ascii=False)


def display(value: Any) -> str:
    """Return text for reading only. Tuples, sets and integer keys appear as in Python."""
    # A result may contain NUL, which a browser would hide. Show it as JSON does.
    with allowing_nul():
        text = format_input_text(value).replace("\x00", r"\u0000")
    # The type tags of those values, such as {"$tuple": …}, read badly.
    may_have_tags = "$" in text and not isinstance(untagged(value), str)
    return repr(value) if may_have_tags and has_collection_tag(json.loads(text)) else text


def read_argument(function: Callable[..., Any], name: str, text: str, current: Any = None) -> Any:
    """Read the text of one argument, or raise ParseError. ``function`` may be a schema."""
    # Typed wraps the data of a pydantic model, a dataclass or an enum member. Parse the text as
    # such data and wrap it again, so that the object is still rebuilt from its annotation.
    if isinstance(current, Typed):
        return Typed(read_argument(function, name, text, current.data))
    allowed_types = _argument_types(function, name, current)
    if not allowed_types or text.startswith(f'{{"{TYPED}"'):
        return _parse_untyped(text)
    # Try the type of the current value first.
    if type(current) in allowed_types and len(allowed_types) > 1:
        allowed_types.sort(key=lambda allowed_type: allowed_type is not type(current))
    if str in allowed_types and type(current) is not str:
        # In a union with str, 7 is a number, but 007 would lose its zeros.
        other_types = [kind for kind in allowed_types if kind not in {str, types.NoneType}]
        with suppress(ParseError):
            value = _convert_to_any(text, other_types)
            if format_input_text(value) == text:
                return value
    return _convert_to_any(text, allowed_types)


def read_alternatives(function: Callable[..., Any], name: str, text: str) -> list[Any]:
    """Return each value that the text of an argument could mean, or raise ParseError.

    Unlike ``read_argument``, this doesn't guess. If str is allowed, text in double quotes is only
    a string. So is 007, because no number is formatted like that.
    """
    allowed_types = _argument_types(function, name) or [*_READERS, list, dict, types.NoneType]
    if str not in allowed_types:
        return [_convert_to_any(text, allowed_types)]
    with suppress(ParseError):
        if text.startswith('"') and isinstance(quoted := read_json(text), str):
            return [quoted]
    if not (text.isprintable() and is_normalized("NFC", text)):
        template = gettext_noop(
            "%(value)s has invisible or combining characters. Type it again, or put it in double "
            "quotes to keep them."
        )
        raise ParseError(template, text)
    values: list[Any] = [text]
    if int in allowed_types and _DISPLAYED_ID.fullmatch(text):
        values.append(int(re.sub("[#, ]", "", text)))
    for allowed_type in allowed_types:
        with suppress(ParseError, InvalidPayload):
            value = _convert_to_any(text, [allowed_type])
            if allowed_type is UUID or format_input_text(value) == text:
                values.append(value)
    return values


def allows_none(function: Callable[..., Any], name: str) -> bool:
    """Return whether an argument is annotated as a union with None."""
    return types.NoneType in _supported_types(parameter_annotation(function, name))


def _argument_types(function: Callable[..., Any], name: str, current: Any = None) -> list[Any]:
    """Return an argument's types: from its annotation, or else its current value or default."""
    if allowed_types := _supported_types(parameter_annotation(function, name)):
        return allowed_types
    parameter = read_signature(function).parameters.get(name)
    example = parameter.default if parameter and current is None else current
    return _supported_types(type(example))


def read_arguments(function: Callable[..., Any], values: Mapping[str, Any]) -> dict[str, Any]:
    """Convert values from JSON to the annotated types, or raise ParseError with the name."""
    arguments = {}
    for name, value in values.items():
        try:
            arguments[name] = read_value(value, parameter_annotation(function, name))
        except ParseError as error:
            raise ParseError("%(value)s: %(cause)s", name, cause=error) from None
    return arguments


def _supported_types(annotation: Any) -> list[Any]:
    """Return the members of a union, or the one type. Empty unless all are supported."""
    annotation = underlying_type(annotation)
    origin = get_origin(annotation)
    members = get_args(annotation)
    if origin in {Union, types.UnionType}:
        nested = [
            [member] if member is types.NoneType else _supported_types(member)
            for member in members
        ]
        return [kind for kinds in nested for kind in kinds] if all(nested) else []
    kind = origin or annotation
    is_known = kind in (*_READERS, *_LISTS, dict, Mapping, Literal) or isinstance(kind, EnumType)
    return [annotation] if is_known else []


def read_value(value: Any, annotation: Any) -> Any:
    """Convert a value from JSON to a plain annotated type, or raise ParseError."""
    allowed_types = _supported_types(annotation)
    # A parameter with a default of None often lacks "| None".
    if not allowed_types or isinstance(value, Typed | None):
        return value
    return _convert_to_any(value, allowed_types)


def _convert_to_any(value: Any, allowed_types: list[Any]) -> Any:
    """Convert a value to the first allowed type that accepts it, or raise the first error."""
    if isinstance(value, EnteredFloat) and float in allowed_types:
        return float(value)
    is_naive_datetime = type(value) is datetime and not value.tzinfo
    if type(value) in allowed_types and not is_naive_datetime:
        return value
    if types.NoneType in allowed_types and isinstance(value, str) and value.strip() in _NULLS:
        return None
    errors = []
    for allowed_type in allowed_types:
        try:
            if allowed_type is not types.NoneType:
                return _convert_to_type(value, allowed_type)
        except ParseError as error:
            errors.append(error)
    raise errors[0] if errors else _mismatch(value, "None")


def _convert_to_type(value: Any, annotation: Any) -> Any:
    """Convert a value to a single type: a scalar, a choice, a list or a dict."""
    kind = get_origin(annotation) or annotation
    members = get_args(annotation)
    if isinstance(value, EnteredFloat) and kind in (Decimal, int):
        return _READERS[kind](Decimal(value.text))
    if kind in _READERS:
        return _READERS[kind](value)
    if kind is Literal or isinstance(kind, EnumType):
        return _find_choice(value, members or tuple(annotation))
    # The type of a list's items, or of a dict's values.
    item_type = members[-1] if members else None
    if kind in _LISTS:
        items = _parse_list_text(value, item_type) if isinstance(value, str) else value
        if not isinstance(items, list | tuple | set | frozenset):
            raise _mismatch(value, "list")
        return type(items)(read_value(element, item_type) for element in items)
    items = _decode(value) if isinstance(value, str) else value
    if not isinstance(items, dict):
        raise _mismatch(value, "dict")
    return {key: read_value(element, item_type) for key, element in items.items()}


def _parse_list_text(text: str, item_type: Any) -> Any:
    """Parse the text of a list, as JSON or as items with commas between them.

    Split at commas only for str, int and UUID items. Require JSON for other types, and for an
    ambiguous 1,000. Text that starts with a bracket or a type tag, as a tuple does, is JSON too.
    """
    has_thousands = item_type is int and re.search(r"(?<!\d)\d\d?,\d{3}(?!\d)", text)
    is_json = text.lstrip().startswith(("[", '{"$'))
    if is_json or item_type not in (str, int, UUID) or has_thousands:
        return _decode(text)
    return parsing.parse_list(text, spaces=item_type is not str)


def _find_choice(value: Any, choices: tuple[Any, ...]) -> Any:
    """Return the plain value of the literal or enum member that has this value or name."""
    values = [choice.value if isinstance(choice, Enum) else choice for choice in choices]
    text = str(float(value) if isinstance(value, EnteredFloat) else value).strip()
    # Prefer an exact match to one that ignores case.
    for fold in (str, str.casefold):
        for choice, plain in zip(choices, values, strict=True):
            if fold(text) in {fold(str(plain)), fold(getattr(choice, "name", str(plain)))}:
                return plain
    # Also accept "Color.RED". A choice's label is refused, with its value as a hint.
    for choice in choices:
        if isinstance(choice, Enum) and text == f"{type(choice).__name__}.{choice.name}":
            return choice.value
        if hasattr(choice, "label") and str(choice.label).casefold() == text.casefold():
            template = gettext_noop("%(value)s is a label. Write its value, %(choice)s.")
            raise ParseError(template, value, choice=repr(choice.value))
    template = gettext_noop("%(value)s is not one of %(choices)s.")
    raise ParseError(template, value, choices=", ".join(map(repr, values[:20])))


def _decode(text: str) -> Any:
    """Read JSON, including the type tags that ``format_input_text`` writes."""
    value = read_json(text)
    with suppress(UndecodablePayload):
        return decode_stored(value)
    return value


def _parse_untyped(text: str) -> Any:
    """Read text of an unknown type as JSON, or else keep it as a string."""
    try:
        return _decode(text)
    except ParseError:
        # A mistake in a list or dict must not turn it into a string. "[urgent] Call" is text.
        if _LIST_OR_DICT_START.match(text):
            raise
        return text


def _mismatch(value: Any, kind: str) -> ParseError:
    return ParseError(gettext_noop("%(value)s is not a valid %(type)s."), value, type=kind)


def _read_string(value: Any) -> str:
    if type(value) not in {str, int, UUID}:
        raise _mismatch(value, "str")
    return str(value)


def _read_float(value: Any) -> float:
    # An int is valid for a float parameter, and converting a large one would lose digits.
    return value if type(value) is int else float(parsing.parse_decimal(value))


def _read_uuid(value: Any) -> UUID:
    try:
        return UUID(clean_text(value).lower())
    except ValueError:
        raise _mismatch(value, "UUID") from None


def _read_datetime(value: Any) -> datetime:
    instant = parsing.parse_datetime(value)
    # Without USE_TZ, return a naive datetime, unless the value has a time zone of its own.
    is_local = not settings.USE_TZ and instant.tzinfo is get_current_timezone()
    return instant.replace(tzinfo=None) if is_local else instant


_READERS: Final[dict[type, Callable[[Any], Any]]] = {
    str: _read_string,
    int: parsing.parse_integer,
    float: _read_float,
    bool: parsing.parse_boolean,
    datetime: _read_datetime,
    date: parsing.parse_date,
    time: parsing.parse_time,
    timedelta: parsing.parse_duration,
    Decimal: parsing.parse_decimal,
    UUID: _read_uuid,
}
