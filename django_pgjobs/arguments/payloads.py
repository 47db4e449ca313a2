"""Lossless JSON encoding of job arguments and results.

JSON represents str, int, float, bool, None, list, and dict with str keys. A tuple, set, frozenset,
dict with int keys, datetime, date, time, timedelta, Decimal or UUID is stored as an
object with a single key that starts with ``$``, such as ``{"$decimal": "12.50"}``. A caller's
dict that has the same shape is wrapped as ``{"$dict": …}``.

A decoded value is equal to the original and has the same type, with three exceptions: a subclass
is decoded as its base class, a lazy object as its value, and a time zone that is not a
``ZoneInfo`` as a fixed offset. jsonb does not preserve key order, so ``dict_order`` records it.

PostgreSQL stores jsonb numbers as numeric, which has no ``-0.0`` and does not distinguish ``1e16``
from ``10000000000000000``. Such floats are tagged too.

A result that cannot be stored is replaced by ``{"$unkept": "<reason>"}``, which decodes to None.

jsonb can't hold NUL. A result that contains one is *wrapped*: its whole JSON text is stored as a
string, after a notice, in the place of such a reason.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from ..exceptions import InvalidPayload, PayloadTooLarge, UndecodablePayload
from ..parsing import short_repr
from .attributes import constructor_inputs, has_fields, is_root_model
from .codec import (
    MAX_DEPTH,
    NOT_STORED_TAG,
    allows_nul,
    checked_text,
    from_json,
    split_tag,
    to_json,
)
from .dict_order import restore_order

_CONTAINERS: Final = (list, dict, tuple, set, frozenset)
_SIZED: Final = (str, *_CONTAINERS)
_SMALL: Final = frozenset({int, float, bool, type(None)})

#: A value that is this many bytes above the size limit is rejected without being encoded.
_HUGE_MARGIN: Final = 256 * 1024

#: The size limit of a result, unless ``MAX_PAYLOAD_BYTES`` is higher.
MAX_RESULT_BYTES: Final = 1024 * 1024

#: How the string of a wrapped result starts. It is stored, so it can never change.
WRAPPED_NOTICE: Final = "It contains NUL, so only django-pgjobs 0.15 or later can read it: "

#: What the decoders raise for malformed input.
_UNDECODABLE: Final = (
    ArithmeticError,
    AttributeError,
    LookupError,
    OSError,
    RecursionError,
    TypeError,
    ValueError,
)


#: The key that marks a payload whose arguments were erased. See the statement erase_jobs.
ERASED: Final = "$erased"


def encode_payload(
    arguments: Mapping[str, Any], *, max_bytes: int, setting: str = "MAX_PAYLOAD_BYTES"
) -> str:
    """Encode arguments as JSON.

    Raises:
        InvalidPayload: a value cannot be restored exactly. The error contains its path.
        PayloadTooLarge: the UTF-8 size exceeds ``max_bytes``. The error names ``setting``.
    """
    # Estimate the size first, unless all arguments are scalars or short strings.
    for value in arguments.values():
        is_small = len(value) <= max_bytes if isinstance(value, str) else type(value) in _SMALL
        if not is_small:
            reject_huge(arguments, max_bytes, setting)
            break
    text = encode(
        {checked_text(name, (name,)): to_json(value, (name,)) for name, value in arguments.items()}
    )
    size = len(text) if text.isascii() else len(text.encode())
    if size > max_bytes:
        largest = max(arguments, key=lambda name: len(encode(to_json(arguments[name], (name,)))))
        raise PayloadTooLarge(
            f"The arguments take {size} bytes, more than the {max_bytes} that "
            f"PGJOBS[{setting!r}] allows; the largest is {largest!r}. Store the data in "
            "your own table and pass its primary key.",
            size=size,
            limit=max_bytes,
        )
    return text


def reject_huge(arguments: Mapping[str, Any], max_bytes: int, setting: str) -> None:
    """Raise PayloadTooLarge for arguments that are too large to be worth encoding."""
    size = 0
    for name, value in arguments.items():
        size += _minimum_size(value, max_bytes)
        if size > max_bytes + _HUGE_MARGIN:
            raise PayloadTooLarge(
                f"The arguments take at least {size} bytes up to {short_repr(name)}, but "
                f"PGJOBS[{setting!r}] allows only {max_bytes}. Store the data in your own table "
                "and pass its primary key.",
                size=size,
                limit=max_bytes,
            )


def _minimum_size(value: Any, max_bytes: int) -> int:
    """Return a lower bound of the encoded size. Counting stops when it is far above the limit.

    Nested lists that each contain the same list twice use little memory, but their encoded size
    grows exponentially.
    """
    size = 0
    unvisited = [(value, 1)]
    while unvisited:
        value, depth = unvisited.pop()
        value = _as_counted(value)
        if isinstance(value, _SIZED):
            size += len(value) if isinstance(value, str) else 2 * len(value)
        if size > max_bytes + _HUGE_MARGIN:
            break
        if isinstance(value, _CONTAINERS) and depth <= MAX_DEPTH:
            # Most children are plain strings and numbers, which need no visit of their own.
            for child in value.values() if isinstance(value, dict) else value:
                if type(child) is str:
                    size += len(child)
                elif type(child) not in _SMALL:
                    unvisited.append((child, depth + 1))
    return size


def _as_counted(value: Any) -> Any:
    """Return the data of a pydantic model or a dataclass, and any other value as it is."""
    # The cheap tests come first.
    if type(value) in _SMALL or isinstance(value, _SIZED) or not has_fields(type(value)):
        return value
    return value.root if is_root_model(type(value)) else constructor_inputs(value)


def describe_invalid_arguments(arguments: object) -> str:
    """Describe an invalid ``arguments`` value for an error message, without revealing it."""
    return "other keys" if isinstance(arguments, Mapping) else f"a {type(arguments).__name__}"


def encode_result(result: Any, *, max_bytes: int) -> str:
    """Encode a handler's result as JSON. Raises the same errors as :func:`encode_payload`.

    ``max_bytes`` is the limit for arguments, which applies only if it is the higher one. The text
    must pass through :func:`wrap_if_needed` before it is stored.
    """
    limit = max(MAX_RESULT_BYTES, max_bytes)
    with allowing_nul():
        return encode_bounded(result, "result", limit, "that a result may take")


@contextmanager
def allowing_nul() -> Iterator[None]:
    """Let the block encode text with NUL, for a result.

    An argument with NUL is refused, because its caller can still react. A result's work is done.
    """
    token = allows_nul.set(True)
    try:
        yield
    finally:
        allows_nul.reset(token)


def wrap_if_needed(text: str) -> str:
    """Return an encoded result in a form that jsonb accepts."""
    # After an escaped backslash, "u0000" is ordinary text.
    if r"\u0000" in text and r"\u0000" in text.replace(r"\\", ""):
        return encode({NOT_STORED_TAG: WRAPPED_NOTICE + text})
    return text


def is_wrapped(stored: Any) -> bool:
    """Return whether a result, given as parsed JSON, is wrapped because it contains NUL."""
    tag, content = split_tag(stored)
    return (
        tag == NOT_STORED_TAG and isinstance(content, str) and content.startswith(WRAPPED_NOTICE)
    )


def unwrap_result(stored: Any) -> Any:
    """Reverse :func:`wrap_if_needed` for parsed JSON, or raise UndecodablePayload."""
    if not is_wrapped(stored):
        return stored
    try:
        return json.loads(stored[NOT_STORED_TAG].removeprefix(WRAPPED_NOTICE))
    except _UNDECODABLE as error:
        raise UndecodablePayload(
            f"The result cannot be decoded: {_describe_error(error)}."
        ) from None


def encode_bounded(value: Any, name: str, max_bytes: int, source: str) -> str:
    """Encode a result or a cursor. In an error, ``source`` says where the limit comes from."""
    size = _minimum_size(value, max_bytes)
    is_huge = size > max_bytes + _HUGE_MARGIN
    if not is_huge:
        try:
            text = encode_value(value, name)
        except InvalidPayload as error:
            message = str(error).replace(f"The argument {name}", f"The {name}", 1)
            raise InvalidPayload(message, argument=error.argument) from None
        if (size := len(text.encode())) <= max_bytes:
            return text
    at_least = "at least " if is_huge else ""
    raise PayloadTooLarge(
        f"The {name} takes {at_least}{size} bytes, more than the {max_bytes} "
        f"{source}. Store it in your own table and use its primary key.",
        size=size,
        limit=max_bytes,
    )


def encode_not_stored(reason: str) -> str:
    """Return the JSON that is stored instead of a result that could not be stored."""
    return encode({NOT_STORED_TAG: reason})


def not_stored_reason(stored: Any) -> str | None:
    """Return why a result was not stored, or None if ``stored`` is a real result."""
    tag, content = split_tag(stored)
    is_reason = tag == NOT_STORED_TAG and isinstance(content, str) and not is_wrapped(stored)
    return content if is_reason else None


def encode_value(value: Any, name: str) -> str:
    """Encode one value as JSON, or raise InvalidPayload, which refers to it as ``name``."""
    return encode(to_json(value, (name,)))


def decode_payload(text: str, *, key_order: str | None = None) -> dict[str, Any]:
    """Decode the output of :func:`encode_payload`, or raise UndecodablePayload."""
    try:
        arguments = _parse(text)
        if key_order is not None:
            arguments = restore_order(arguments, key_order)
        if not isinstance(arguments, dict):
            raise UndecodablePayload(
                f"The payload must be a JSON object, not a {type(arguments).__name__}."
            )
        if "$" not in text and "\\u" not in text:
            # The common case: no key can be a type tag.
            return arguments
        if is_erased(arguments):
            raise UndecodablePayload("The arguments of this job were erased.")
        return {name: from_json(value) for name, value in arguments.items()}
    except _UNDECODABLE as error:
        raise UndecodablePayload(
            f"The payload cannot be decoded: {_describe_error(error)}."
        ) from None


def is_erased(payload: Mapping[str, Any]) -> bool:
    """Return whether the arguments of a job were erased."""
    return ERASED in payload


def decode_value(text: str) -> Any:
    """Decode the output of :func:`encode_value`, or raise UndecodablePayload."""
    return decode_payload(f'{{"value": {text}}}')["value"]


def decode_stored(value: Any) -> Any:
    """Decode a payload or result that the ORM has already parsed, or raise UndecodablePayload."""
    try:
        return from_json(value)
    except _UNDECODABLE as error:
        raise UndecodablePayload(
            f"The value cannot be decoded: {_describe_error(error)}."
        ) from None


def stored_forms(text: str) -> list[Any]:
    """Return the stored values that a search term could stand for: string, number, date, etc."""
    forms: list[Any] = [
        text,
        *({tag: text} for tag in ("$uuid", "$decimal", "$date", "$datetime")),
    ]
    try:
        value = json.loads(text)
    except (ValueError, RecursionError):
        return forms
    # Python's json also parses NaN, which PostgreSQL rejects.
    is_plain = (
        value is None
        or isinstance(value, int)
        or (isinstance(value, float) and math.isfinite(value))
    )
    return [*forms, value] if is_plain else forms


def _describe_error(error: Exception) -> str:
    """Describe a decoding error without the argument value that its message may quote."""
    is_harmless = type(error) in {json.JSONDecodeError, KeyError}
    return repr(error) if is_harmless else type(error).__name__


def _parse(text: str) -> Any:
    # Our JSON has no surrounding whitespace, and for a small payload json.loads spends more time
    # looking for it than decoding.
    if text.startswith("{"):
        value, end = _decode_object(text)
        if end == len(text):
            return value
    return json.loads(text)


_decode_object: Final = json.JSONDecoder().raw_decode

encode: Final[Callable[[Any], str]] = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, check_circular=False, separators=(",", ":")
).encode
