"""Keys derived from a job's encoded arguments, for limits, breakers, groups and uniqueness.

A *key* is a string that jobs with equal arguments share, such as ``account_id=7``. An *encoded*
argument is parsed JSON as it is stored, in which a *tag* marks each type that JSON lacks, as in
``{"$uuid": …}``. Its *canonical* form is the same for all values that should count as equal.
"""

from __future__ import annotations

import inspect
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from hashlib import sha256
from typing import Any, Final
from uuid import UUID

from ...arguments.attributes import to_data
from ...arguments.codec import (
    FINGERPRINT,
    FROZENSET,
    INT_KEYS,
    NOTED,
    PAIRS,
    SET,
    TUPLE,
    TYPED,
    Typed,
    split_tag,
)
from ...arguments.payloads import decode_stored, encode_value
from ...exceptions import InvalidPayload, UndecodablePayload

#: Maximum key length in UTF-8 bytes. A longer key is replaced by its hash.
LONGEST: Final = 200

# Sorted, because jsonb does not preserve key order.
_ENCODER: Final = json.JSONEncoder(ensure_ascii=False, sort_keys=True, separators=(",", ":"))

_ID: Final = re.compile("0|[1-9][0-9]{0,18}")
_TENANT_PREFIX: Final = re.compile("tenant (-?[0-9]{1,19})(?:,|$)")


def normalize_names(value: Any) -> Any:
    """Normalize one argument name or an iterable of them to a tuple."""
    if isinstance(value, str):
        return (value,)
    return tuple(value) if isinstance(value, Iterable) else value


def arguments_key(arguments: Mapping[str, Any], names: Sequence[str]) -> str:
    """Return a key that is the same exactly when the named arguments are equal."""
    return shortened(",".join(_ENCODER.encode(canonical(arguments[name])) for name in names))


def canonical(encoded: Any) -> Any:
    """Normalize an encoded argument for comparison.

    The same id may be a string in a request and an int or a UUID in a model. Equal numbers and
    equal datetimes also have several representations.
    """
    tag, content = split_tag(encoded)
    return _canonical_object(content) if tag == TYPED else _canonical_value(encoded)


def _canonical_value(encoded: Any) -> Any:
    """Like ``canonical``, for anything but a pydantic model, a dataclass or an enum member."""
    match value := decoded(encoded):
        case str() if _ID.fullmatch(value):
            return int(value)
        case UUID():
            return str(value)
        case float() if value.is_integer():
            return int(value)
        # A Decimal that survives conversion to a float and back counts as that float.
        case Decimal() if value.is_finite() and Decimal(repr(float(value))) == value:
            return canonical(float(value))
        case datetime() if value.tzinfo and datetime.min.year < value.year < datetime.max.year:
            return value.astimezone(UTC).isoformat()
    return encoded if value is None else _with_canonical_members(encoded)


def _canonical_object(encoded: Any) -> Any:
    """Normalize a pydantic model, a dataclass or an enum member by its stored data.

    Of the *notes* that may be stored with the data, only the hash under ``FINGERPRINT`` counts. It
    tells apart unequal objects with the same data, and equal objects still get the same key.
    """
    match split_tag(encoded):
        case tag, [data, dict(notes)] if tag == NOTED:
            key = canonical(data)
            return {NOTED: [key, notes[FINGERPRINT]]} if FINGERPRINT in notes else key
    return canonical(encoded)


def _with_canonical_members(encoded: Any) -> Any:
    """Normalize the members of sets, tuples and dicts with integer keys, at any depth.

    Doing so for lists and other dicts would change existing keys.
    """
    tag, content = split_tag(encoded)
    if tag in {SET, FROZENSET}:
        return {SET: sorted(map(_canonical_member, content), key=_ENCODER.encode)}
    if tag == PAIRS:
        return {PAIRS: sorted(map(_with_canonical_members, content), key=_ENCODER.encode)}
    if tag == TUPLE:
        content = [_canonical_member(member) for member in content]
    elif tag == INT_KEYS:
        content = {key: _canonical_member(member) for key, member in content.items()}
    elif isinstance(content, list):
        content = [_with_canonical_members(member) for member in content]
    elif isinstance(content, dict):
        content = {key: _with_canonical_members(member) for key, member in content.items()}
    return {tag: content} if tag else content


def _canonical_member(encoded: Any) -> Any:
    return int(encoded) if isinstance(encoded, bool) else canonical(encoded)


def decoded(encoded: Any) -> Any:
    """Decode an argument. Return None if that fails; the job itself fails later."""
    try:
        return decode_stored(encoded)
    except UndecodablePayload:
        return None


def named_key(arguments: Mapping[str, Any], names: Sequence[str]) -> str:
    """Like ``arguments_key``, but include the names, so that account 7 differs from customer 7."""
    return shortened(f"{','.join(names)}={arguments_key(arguments, names)}")


def shared_key(
    arguments: Mapping[str, Any], names: Sequence[str], *, tenant_id: int | None
) -> str:
    """Return the key of the jobs that share a limit or breaker. Empty if all jobs share it.

    Pass ``tenant_id`` only if each tenant has its own limit or breaker.
    """
    parts = [] if tenant_id is None else [f"tenant {tenant_id}"]
    if names:
        parts += [arguments_key(arguments, names)]
    return ",".join(parts)


def split_key(key: str) -> tuple[int | None, str]:
    """Return the tenant in a ``shared_key``, if it has one, and the part for its arguments."""
    match = _TENANT_PREFIX.match(key)
    return (int(match[1]), key[match.end() :]) if match else (None, key)


def shortened(key: str) -> str:
    """Return ``key``, or its hash if it is too long."""
    text = key.encode()
    return key if len(text) <= LONGEST else sha256(text).hexdigest()


def encoded_arguments(payload: str, defaults: Mapping[str, Any]) -> dict[str, Any]:
    """Return a payload's encoded arguments plus defaults. Only the defaults if it is malformed."""
    try:
        arguments = json.loads(payload)
    except (ValueError, RecursionError):
        arguments = None
    return {**defaults, **arguments} if isinstance(arguments, dict) else dict(defaults)


def encoded_defaults(signature: inspect.Signature, names: Iterable[str]) -> dict[str, Any]:
    """Return the encoded defaults of the named arguments, which a payload does not contain.

    Raises:
        InvalidPayload: the handler has no such parameter, or its default cannot be stored.
    """
    parameters = signature.parameters
    takes_any = any(
        parameter.kind is inspect.Parameter.VAR_KEYWORD for parameter in parameters.values()
    )
    defaults = {}
    for name in names:
        if name not in parameters and not takes_any:
            raise InvalidPayload(
                f"the handler has no parameter {name!r}, but group_by, unique_by, a limit or the "
                "breaker refers to it."
            )
        default = parameters[name].default if name in parameters else None
        has_default = default is not inspect.Parameter.empty
        defaults[name] = encoded_argument(default if has_default else None, name)
    return defaults


def encoded_argument(value: Any, name: str) -> Any:
    """Encode a value for ``arguments_key``, or raise InvalidPayload."""
    return json.loads(encode_value(Typed(to_data(value)), name))[TYPED]
