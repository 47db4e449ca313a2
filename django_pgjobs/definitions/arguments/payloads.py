"""Payload encoding: a job's arguments to JSON and back, without loss.

Accepted are str, int, float, bool, None, list and dict with str keys, and datetime, date,
time, timedelta, Decimal and UUID. JSON has no form for the latter six; each becomes an
object of one key that begins with ``$``, such as ``{"$decimal": "12.50"}``. A dict of the
caller's that looks like one is wrapped as ``{"$dict": …}``.

A decoded value is equal and of the same type, with three exceptions: jsonb does not keep the
order of keys, a subclass comes back as its base, and a time zone that is no ``ZoneInfo`` as
its offset.

PostgreSQL stores numbers of jsonb as numeric, which knows neither ``-0.0`` nor the
difference between ``1e16`` and ``10000000000000000``; such floats are tagged too.

A result that cannot be stored leaves ``{"$unkept": "The result is nan, …"}``, which is decoded as
None.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from math import isfinite
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

from django.db.models import Model, QuerySet
from django.utils.functional import Promise

from ...exceptions import InvalidPayload, PayloadTooLarge, UndecodablePayload

#: Levels of nesting.
MAX_DEPTH: Final = 64

#: What holds other values, and so may hold one many times.
_HOLDERS: Final = (list, dict)

#: Beyond so many times the limit nothing is encoded, only to say how large it is.
_FAR_TOO_LARGE: Final = 16

#: json refuses to write longer integers, see sys.set_int_max_str_digits.
_MAX_INT_BITS: Final = 14_000

#: Errors of this module's parsers, for a text that it has not written.
_UNDECODABLE: Final = (
    ArithmeticError,
    AttributeError,
    LookupError,
    OSError,
    RecursionError,
    TypeError,
    ValueError,
)

#: Ends a naive time of day that a clock shows for the second time.
_FOLD: Final = "[fold=1]"

_UNKEPT: Final = "$unkept"

#: See sql/administer/erase_jobs.sql.
_ERASED: Final = "$erased"

_HINTS: Final[dict[type, str]] = {
    tuple: "Pass a list; a tuple would come back as one.",
    set: "Pass a sorted list.",
    frozenset: "Pass a sorted list.",
    bytes: "Pass text, for instance base64.",
}

Path = tuple[Any, ...]


def encode_payload(
    arguments: Mapping[str, Any], *, max_bytes: int, setting: str = "MAX_PAYLOAD_BYTES"
) -> str:
    """Return the JSON text of ``arguments``.

    Args:
        arguments: by parameter name.
        max_bytes: limit of the encoded text in UTF-8.
        setting: that the limit is from, for the error.

    Raises:
        InvalidPayload: a value cannot be restored exactly. The error has its path.
        PayloadTooLarge: the text exceeds ``max_bytes``.
    """
    holders = [value for value in arguments.values() if isinstance(value, _HOLDERS)]
    if holders:
        _refuse_endless("The arguments take", holders, max_bytes, setting)
    text = encode(
        {_encode_text(name, (name,)): _encode(item, (name,)) for name, item in arguments.items()}
    )
    size = len(text) if text.isascii() else len(text.encode())
    if size > max_bytes:
        largest = max(arguments, key=lambda name: len(encode(_encode(arguments[name], (name,)))))
        raise PayloadTooLarge(
            f"The arguments take {size} bytes, more than the {max_bytes} that "
            f"PGJOBS[{setting!r}] allows; the largest is {largest!r}. Store the data in "
            "a table of your own and pass its key.",
            size=size,
            limit=max_bytes,
        )
    return text


def _refuse_endless(start: str, values: list[Any], max_bytes: int, setting: str) -> None:
    """Count characters and items before anything is encoded, and stop when there are too many.

    A list that holds another one twice, which does so too, and so on, takes little memory until
    it is written out.

    Raises:
        PayloadTooLarge: the text would exceed ``max_bytes`` by far.
    """
    size, limit = 0, max_bytes * _FAR_TOO_LARGE
    waiting = [(value, 1) for value in values]
    while waiting:
        value, depth = waiting.pop()
        if isinstance(value, str):
            size += len(value)
        elif isinstance(value, _HOLDERS):
            size += len(value)
            items = value.values() if isinstance(value, dict) else value
            if depth <= MAX_DEPTH:
                waiting.extend((item, depth + 1) for item in items)
        if size > limit:
            raise PayloadTooLarge(
                f"{start} more than {limit} bytes, where PGJOBS[{setting!r}] allows "
                f"{max_bytes}. Store the data in a table of your own and pass its key.",
                size=size,
                limit=max_bytes,
            )


def other_than_names(arguments: object) -> str:
    """Return what was given in place of a dict with the names of parameters; not its values."""
    return "other keys" if isinstance(arguments, Mapping) else f"a {type(arguments).__name__}"


def encode_result(result: Any, *, max_bytes: int) -> str:
    """Return the JSON text of a handler's result.

    Raises:
        InvalidPayload, PayloadTooLarge: as for :func:`encode_payload`.
    """
    _refuse_endless("The result takes", [result], max_bytes, "MAX_PAYLOAD_BYTES")
    try:
        text = encode_value(result, "result")
    except InvalidPayload as error:
        message = str(error).replace("The argument result", "The result", 1)
        raise InvalidPayload(message, argument=error.argument) from None
    size = len(text.encode())
    if size > max_bytes:
        raise PayloadTooLarge(
            f"The result takes {size} bytes, more than the {max_bytes} that "
            "PGJOBS['MAX_PAYLOAD_BYTES'] allows. Store it in a table of your own and return its "
            "key.",
            size=size,
            limit=max_bytes,
        )
    return text


def encode_unkept(reason: str) -> str:
    """Return the JSON text that replaces a result: the reason why it was not stored."""
    return encode({_UNKEPT: reason})


def unkept_reason(stored: Any) -> str | None:
    """Return why a result was not stored, from the value in its place; None if it was stored."""
    return stored[_UNKEPT] if isinstance(stored, dict) and stored.keys() == {_UNKEPT} else None


def encode_value(value: Any, name: str) -> str:
    """Return the JSON text of one value, called ``name`` in errors.

    Raises:
        InvalidPayload: as for :func:`encode_payload`.
    """
    return encode(_encode(value, (name,)))


def decode_payload(text: str) -> dict[str, Any]:
    """Return the arguments of :func:`encode_payload`'s text.

    Raises:
        UndecodablePayload: the text was not written by it.
    """
    try:
        arguments = _parse(text)
        if not isinstance(arguments, dict):
            raise UndecodablePayload(
                f"The payload is a {type(arguments).__name__}, not an object of arguments."
            )
        if "$" not in text and "\\u" not in text:
            # Plain JSON, as most are: no key can name a type.
            return arguments
        if is_erased(arguments):
            raise UndecodablePayload("The arguments of this job were erased.")
        return {name: _decode(value) for name, value in arguments.items()}
    except _UNDECODABLE as error:
        raise UndecodablePayload(f"The payload cannot be decoded: {_kind_of(error)}.") from None


def is_erased(payload: Mapping[str, Any]) -> bool:
    """Return whether the arguments of a job were erased."""
    return _ERASED in payload


def decode_value(text: str) -> Any:
    """Return the value of :func:`encode_value`'s text.

    Raises:
        UndecodablePayload: the text was not written by it.
    """
    return decode_payload(f'{{"value": {text}}}')["value"]


def decode_stored(value: Any) -> Any:
    """Return the value of a jsonb column, as the ORM has read it: a payload, or a result.

    Raises:
        UndecodablePayload: it was not written by this module.
    """
    try:
        return _decode(value)
    except _UNDECODABLE as error:
        raise UndecodablePayload(f"The value cannot be decoded: {_kind_of(error)}.") from None


def stored_forms(text: str) -> list[Any]:
    """Return what a typed value may be as it is stored: a text, a number, a date."""
    forms: list[Any] = [
        text,
        *({tag: text} for tag in ("$uuid", "$decimal", "$date", "$datetime")),
    ]
    try:
        value = json.loads(text)
    except (ValueError, RecursionError):
        return forms
    # Python also reads nan, which PostgreSQL does not.
    is_plain = (
        value is None
        or isinstance(value, int)
        or (isinstance(value, float) and math.isfinite(value))
    )
    return [*forms, value] if is_plain else forms


def _kind_of(error: Exception) -> str:
    """Return an error of a parser, without the value that it may quote."""
    is_harmless = type(error) in {json.JSONDecodeError, KeyError}
    return repr(error) if is_harmless else type(error).__name__


def _parse(text: str) -> Any:
    # Our own text has no white space around it, and json.loads takes longer to search for that
    # than to decode a few arguments.
    if text.startswith("{"):
        value, end = _decode_object(text)
        if end == len(text):
            return value
    return json.loads(text)


_decode_object: Final = json.JSONDecoder().raw_decode

encode: Final[Callable[[Any], str]] = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, check_circular=False, separators=(",", ":")
).encode


def _encode(value: Any, path: Path) -> Any:
    if value is None or value is True or value is False:
        return value
    encoder = _ENCODERS.get(type(value)) or _encoder_of_subclass(value, path)
    return encoder(value, path)


def _encode_text(value: str, path: Path) -> str:
    if "\x00" in value:
        raise _refusal(path, "contains a NUL character, which PostgreSQL cannot store.")
    if not value.isascii():
        try:
            value.encode()
        except UnicodeEncodeError:
            raise _refusal(
                path, "contains a lone surrogate, which is no valid Unicode text."
            ) from None
    return value


def _encode_int(value: int, path: Path) -> int:
    if value.bit_length() > _MAX_INT_BITS:
        raise _refusal(path, "is an integer of more than 4,000 digits.")
    return value


def _encode_float(value: float, path: Path) -> Any:
    if not isfinite(value):
        raise _refusal(path, f"is {float(value)!r}, which JSON does not have.")
    text = float.__repr__(value)
    return {"$float": text} if "e+" in text or text == "-0.0" else value


def _encode_list(value: list[Any], path: Path) -> list[Any]:
    _check_depth(path)
    return [_encode(item, (*path, index)) for index, item in enumerate(value)]


def _encode_dict(value: dict[Any, Any], path: Path) -> dict[str, Any]:
    _check_depth(path)
    encoded = {}
    for key, item in value.items():
        if not isinstance(key, str) or isinstance(key, Enum):
            raise _refusal(path, f"has a key of type {type(key).__name__}; keys must be strings.")
        encoded[_encode_text(key, (*path, key))] = _encode(item, (*path, key))
    if len(encoded) == 1 and next(iter(encoded)).startswith("$"):
        return {"$dict": encoded}
    return encoded


def _encode_datetime(value: datetime, path: Path) -> dict[str, str]:
    _check_offset(value.utcoffset(), path)
    text = datetime.isoformat(value)
    if value.tzinfo is None:
        return {"$datetime": text + _FOLD * value.fold}
    if isinstance(value.tzinfo, ZoneInfo):
        if value.tzinfo.key is None:
            raise _refusal(path, "is in a time zone without a name.")
        text += f"[{value.tzinfo.key}]"
    return {"$datetime": text}


def _encode_time(value: time, path: Path) -> dict[str, str]:
    if isinstance(value.tzinfo, ZoneInfo):
        raise _refusal(path, "is a time of day in a named zone, which has no fixed offset.")
    _check_offset(value.utcoffset(), path)
    return {"$time": time.isoformat(value) + _FOLD * value.fold}


def _check_offset(offset: timedelta | None, path: Path) -> None:
    if offset is not None and offset.microseconds:
        # fromisoformat does not read each of them.
        raise _refusal(path, "has an offset from UTC with a fraction of a second.")


def _encode_decimal(value: Decimal, path: Path) -> dict[str, str]:
    if not value.is_finite():
        raise _refusal(path, f"is {value!r}, which is no number.")
    return {"$decimal": str(value)}


_ENCODERS: Final[dict[type, Callable[[Any, Path], Any]]] = {
    str: _encode_text,
    int: _encode_int,
    float: _encode_float,
    list: _encode_list,
    dict: _encode_dict,
    datetime: _encode_datetime,
    date: lambda value, path: {"$date": date.isoformat(value)},
    time: _encode_time,
    timedelta: lambda value, path: {"$timedelta": [value.days, value.seconds, value.microseconds]},
    Decimal: _encode_decimal,
    UUID: lambda value, path: {"$uuid": str(value)},
}


def _encoder_of_subclass(value: Any, path: Path) -> Callable[[Any, Path], Any]:
    if isinstance(value, Model):
        # Not its repr(), which may query the database.
        raise _refusal(path, f"is an instance of {value._meta.label}. Pass its primary key.")
    if isinstance(value, QuerySet):
        raise _refusal(path, "is a QuerySet. Pass a list of primary keys.")
    if isinstance(value, Promise):
        raise _refusal(path, "is lazy, as a translation is. Pass str() of it.")
    if isinstance(value, Enum):
        member = f"{type(value).__name__}.{value.name}"
        raise _refusal(path, f"is the enum member {member}. Pass its value.")
    # A subclass is stored as its base: json reads the value itself, past its methods.
    # datetime comes before date, whose subclass it is.
    for base in (str, int, float, datetime, date, time, timedelta, Decimal, UUID):
        if isinstance(value, base):
            return _ENCODERS[base]
    hint = _HINTS.get(type(value), "Pass plain data, or the key of a row that holds it.")
    raise _refusal(path, f"is a {type(value).__name__}, which cannot be stored. {hint}")


def _check_depth(path: Path) -> None:
    if len(path) > MAX_DEPTH:
        raise InvalidPayload(
            f"The argument {path[0]!r} is nested deeper than {MAX_DEPTH} levels.",
            argument=str(path[0]),
        )


def _refusal(path: Path, problem: str) -> InvalidPayload:
    name = str(path[0])
    # Names come from callers too, where the handler takes **options.
    start = name if name.isidentifier() else repr(name)
    argument = start + "".join(f"[{part!r}]" for part in path[1:])
    return InvalidPayload(f"The argument {argument} {problem}", argument=argument)


def _decode(value: Any) -> Any:
    if type(value) is list:
        return [_decode(item) for item in value]
    if type(value) is not dict:
        return value
    if len(value) == 1:
        ((key, item),) = value.items()
        if key.startswith("$"):
            return _DECODERS[key](item)
    return {key: _decode(item) for key, item in value.items()}


def _decode_datetime(text: str) -> datetime:
    if text.endswith(_FOLD):
        return datetime.fromisoformat(text.removesuffix(_FOLD)).replace(fold=1)
    instant, bracket, zone = text.partition("[")
    if not bracket:
        return datetime.fromisoformat(instant)
    fixed = datetime.fromisoformat(instant)
    local = fixed.replace(tzinfo=ZoneInfo(zone.removesuffix("]")))
    # In an hour that the zone repeats, the offset decides between the two passes.
    return local if local.utcoffset() == fixed.utcoffset() else local.replace(fold=1)


def _decode_time(text: str) -> time:
    if text.endswith(_FOLD):
        return time.fromisoformat(text.removesuffix(_FOLD)).replace(fold=1)
    return time.fromisoformat(text)


_DECODERS: Final[dict[str, Callable[[Any], Any]]] = {
    "$float": float,
    "$datetime": _decode_datetime,
    "$date": date.fromisoformat,
    "$time": _decode_time,
    "$timedelta": lambda parts: timedelta(*parts),
    "$decimal": Decimal,
    "$uuid": UUID,
    "$dict": lambda items: {key: _decode(item) for key, item in items.items()},
    _UNKEPT: lambda reason: None,
}
