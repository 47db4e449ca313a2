"""Store returned models, dataclasses and enum members, and rebuild them by the return annotation.

Such a result is stored as ``{"$unkept": {"$unkept": <data>}}``. Releases from 0.7 on unwrap both
layers and get the data, whereas they can't read a result with a new tag. No plain result has two
layers, so a returned dict stays a dict. They unwrap only arrays and objects, so any other data,
such as the value of an enum member, is boxed as ``{"$value": <data>}``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from enum import EnumType
from functools import lru_cache, wraps
from inspect import Parameter, Signature
from typing import Any, Final, cast

from django.db import connections, transaction

from ...conf import get_settings
from ...exceptions import InvalidPayload, PayloadTooLarge
from ..arguments.codec import UNKEPT, Typed, split_tag
from ..arguments.objects import classes_in, rebuild, to_storable
from ..arguments.old_workers import guard_result, unguard_result
from ..arguments.payloads import encode_result
from ..arguments.signatures import annotation_of, read_signature

Handler = Callable[..., Any]

_NAME: Final = "result"
_BOX: Final = "$value"


def returned_classes(handler: Handler) -> list[Any]:
    """Return the models, dataclasses and enums that a handler's return annotation names."""
    return classes_in(annotation_of(_receiver_of(handler), _NAME))


def encode_returned(handler: Handler | None, result: Any) -> str:
    """Encode what a handler has returned, or raise InvalidPayload. May run validators."""
    max_bytes = get_settings().max_payload_bytes
    try:
        return encode_result(result, max_bytes=max_bytes)
    except InvalidPayload as error:
        if handler is None or isinstance(error, PayloadTooLarge):
            raise
        with _named_result(), _savepoints():
            typed = to_storable(_receiver_of(handler), _NAME, result)
        if not isinstance(typed, Typed):
            raise
    data = typed.data
    if isinstance(data, str | int | float | None) or _is_box(data):
        data = {_BOX: data}
    return guard_result(guard_result(encode_result(data, max_bytes=max_bytes)))


def is_typed(unsealed: Any) -> bool:
    """Return whether a result, given as decrypted and parsed JSON, was returned as an object."""
    tag, content = split_tag(unsealed)
    return tag == UNKEPT and split_tag(content)[0] == UNKEPT


def unwrapped(unsealed: Any) -> Any:
    """Return the encoded data of any result, for display."""
    if not is_typed(unsealed):
        return unguard_result(unsealed)
    encoded = unsealed[UNKEPT][UNKEPT]
    content = split_tag(encoded)[1]
    return content[_BOX] if _is_box(content) else encoded


def unboxed(decoded: Any) -> Any:
    """Return the data of a decoded result that ``is_typed``."""
    return decoded[_BOX] if _is_box(decoded) else decoded


def rebuild_returned(handler: Handler, data: Any) -> Any:
    """Return the object that a handler has returned, or raise InvalidPayload. Runs validators."""
    if not returned_classes(handler):
        return data
    with _named_result():
        return rebuild(_receiver_of(handler), _NAME, Typed(data))


def with_members(handler: Handler, plain: Any) -> Any:
    """Restore the members of choices in a result. They are stored as their plain values."""
    if all(isinstance(kind, EnumType) for kind in returned_classes(handler)):
        with suppress(InvalidPayload):
            if (rebuilt := rebuild_returned(handler, plain)) == plain:
                return rebuilt
    return plain


def _is_box(data: Any) -> bool:
    return isinstance(data, dict) and data.keys() == {_BOX}


@lru_cache(1024)
def _receiver_of(handler: Handler) -> Handler:
    """Return a function that takes what a handler returns, so results follow arguments' rules."""
    annotation = read_signature(handler).return_annotation
    parameter = Parameter(_NAME, Parameter.KEYWORD_ONLY, annotation=annotation)
    receiver: Any = wraps(handler)(lambda result: None)
    receiver.__signature__ = Signature([parameter])
    return cast(Handler, receiver)


@contextmanager
def _named_result() -> Iterator[None]:
    try:
        yield
    except InvalidPayload as error:
        error.args = (str(error).replace(f"The argument {_NAME}", f"The {_NAME}", 1),)
        raise


@contextmanager
def _savepoints() -> Iterator[None]:
    """Keep a validator's failed query from undoing the work of an atomic job."""
    with ExitStack() as stack:
        for connection in connections.all(initialized_only=True):
            if connection.in_atomic_block:
                stack.enter_context(transaction.atomic(using=connection.alias))
        yield
