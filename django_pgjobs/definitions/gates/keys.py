"""Keys made of a job's arguments."""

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

from ...exceptions import InvalidPayload, UndecodablePayload
from ..arguments.payloads import decode_stored, encode_value

#: Longest key, in bytes of UTF-8; a hash stands for a longer one.
LONGEST: Final = 200

# jsonb does not keep the order of keys.
_ENCODER: Final = json.JSONEncoder(ensure_ascii=False, sort_keys=True, separators=(",", ":"))

_ID: Final = re.compile("0|[1-9][0-9]{0,18}")


def plain(value: Any) -> Any:
    """Return a text as a bare ``str``: ``str()`` and f-strings show an enum by its name."""
    return str.__str__(value) if isinstance(value, str) else value


def names_of(value: Any) -> Any:
    """Return the name of an argument, or several, as a tuple."""
    if isinstance(value, str):
        return (value,)
    return tuple(value) if isinstance(value, Iterable) else value


def key_of(arguments: Mapping[str, Any], names: Sequence[str]) -> str:
    """Return a text that is the same for equal values of some arguments, and else another one.

    Args:
        arguments: encoded, as ``payloads.encode_payload`` does.
        names: of the arguments.
    """
    return shortened(",".join(_ENCODER.encode(canonical(arguments[name])) for name in names))


def canonical(encoded: Any) -> Any:
    """Return the one form in which an encoded argument is compared.

    The same id comes as text from a request, and as a number or a UUID from a model. Numbers and
    instants that are equal can be written in several ways.
    """
    match value := decoded(encoded):
        case str() if _ID.fullmatch(value):
            return int(value)
        case UUID():
            return str(value)
        case float() if value.is_integer():
            return int(value)
        case Decimal() if value.is_finite() and Decimal(repr(float(value))) == value:
            return canonical(float(value))
        case datetime() if value.tzinfo and datetime.min.year < value.year < datetime.max.year:
            return value.astimezone(UTC).isoformat()
    return encoded


def decoded(encoded: Any) -> Any:
    """Return the value of an argument; None if it has none, for which its job fails later."""
    try:
        return decode_stored(encoded)
    except UndecodablePayload:
        return None


def named_key(arguments: Mapping[str, Any], names: Sequence[str]) -> str:
    """Return ``key_of`` with the names in it: account 7 is not customer 7."""
    return shortened(f"{','.join(names)}={key_of(arguments, names)}")


def shared_key(
    arguments: Mapping[str, Any], names: Sequence[str], *, tenant_id: int | None
) -> str:
    """Return the key of the jobs that share a limit or a circuit breaker; empty for all jobs.

    Args:
        arguments: of a job, encoded.
        names: of the arguments by which they are told apart.
        tenant_id: of the job, where tenants are told apart.
    """
    parts = [] if tenant_id is None else [f"tenant {tenant_id}"]
    return ",".join(parts + ([key_of(arguments, names)] if names else []))


def shortened(key: str) -> str:
    """Return ``key``, or a hash of it where it is too long."""
    text = key.encode()
    return key if len(text) <= LONGEST else sha256(text).hexdigest()


def encoded_arguments(payload: str, defaults: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments of a payload, encoded; the defaults if somebody else has written it."""
    try:
        given = json.loads(payload)
    except (ValueError, RecursionError):
        given = None
    return {**defaults, **given} if isinstance(given, dict) else dict(defaults)


def encoded_defaults(signature: inspect.Signature, names: Iterable[str]) -> dict[str, Any]:
    """Return the defaults of some arguments, encoded: a payload leaves out what is not given.

    Raises:
        InvalidPayload: the handler does not take one of them, or its default cannot be stored.
    """
    parameters = signature.parameters
    takes_any = any(one.kind is inspect.Parameter.VAR_KEYWORD for one in parameters.values())
    defaults = {}
    for name in names:
        if name not in parameters and not takes_any:
            raise InvalidPayload(
                f"the handler has no argument {name!r}, by which its jobs are to be told apart."
            )
        default = parameters[name].default if name in parameters else None
        is_given = default is not inspect.Parameter.empty
        defaults[name] = json.loads(encode_value(default, name)) if is_given else None
    return defaults
