"""Store returned pydantic models, dataclasses and enum members, and rebuild them by annotation.

Such a result is *typed*. Like an argument, it is stored as its *data*, such as a dict of its
fields, and with *notes* if the data alone doesn't give the same object. ``Typed`` holds both. A
returned ``Receipt(id=7)`` is stored as::

    {"$unkept": {"$unkept": {"id": 7}}}

A key that starts with ``$`` is a type *tag*. Where an argument has the tag ``$typed``, a result
has two layers of ``$unkept``. No other result has two layers, so a returned dict stays a dict.
Inside them, the format has three more rules:

- The object's notes, if it has any, are in one more key of the data, ``$notes``.
- A scalar is *boxed* as ``{"$value": <data>}``, because ``$unkept`` with a string says why a
  result wasn't stored. So is a list with notes.
- The tag ``$pairs``, for a dict with keys of any type, is replaced by ``$unkept``.

Plain data with safe text, as from ``format_html()``, is stored in this format too, with a note of
its positions.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from enum import EnumType
from functools import lru_cache, wraps
from inspect import Parameter, Signature
from typing import Any, Final, cast

from django.db import connections, transaction

from ..arguments.attributes import has_fields
from ..arguments.catalogs import get_catalog
from ..arguments.codec import NOT_STORED_TAG, PAIRS, TYPED, Typed, split_tag, to_json
from ..arguments.objects import (
    add_fields_note,
    classes_in,
    rebuild,
    rebuild_enum_members,
    to_storable,
)
from ..arguments.payloads import (
    allowing_nul,
    decode_stored,
    decode_value,
    encode,
    encode_result,
    encode_value,
    wrap_if_needed,
)
from ..arguments.safe_text import (
    SAFE_BESIDE_NOTE,
    SAFE_NOTE,
    data_with_safe_text,
    find_safe_text,
    may_have_safe_text,
)
from ..arguments.signatures import parameter_annotation, read_signature
from ..arguments.version_stamps import unstamp_result
from ..conf import get_settings
from ..exceptions import InvalidPayload, PayloadTooLarge

Handler = Callable[..., Any]

_NAME: Final = "result"
_BOX: Final = "$value"
_NOTES: Final = "$notes"


def returned_classes(handler: Handler) -> list[Any]:
    """Return the models, dataclasses and enums that a handler's return annotation leads to."""
    annotation = parameter_annotation(_as_function_of_result(handler), _NAME)
    kinds = get_catalog(annotation).classes.values()
    return [kind for kind in kinds if has_fields(kind) or isinstance(kind, EnumType)]


def encode_returned(handler: Handler | None, result: Any) -> str:
    """Encode what a handler has returned, or raise InvalidPayload. May run validators."""
    return wrap_if_needed(_encode_plain_or_typed(handler, result))


def encode_task_result(result: Any) -> tuple[str, list[int]]:
    """Like ``encode_returned`` for a Django task. Also return the positions of its safe text.

    They go in the job's meta, because a task's result is plain JSON, which has no room for a note.
    """
    text = encode_result(result, max_bytes=get_settings().max_payload_bytes)
    with allowing_nul():
        positions = find_safe_text(result) if may_have_safe_text([result]) else []
    return wrap_if_needed(text), positions


def _encode_plain_or_typed(handler: Handler | None, result: Any) -> str:
    max_bytes = get_settings().max_payload_bytes
    try:
        return _encode_plain(handler, result, max_bytes)
    except InvalidPayload as error:
        if handler is None or isinstance(error, PayloadTooLarge):
            raise
        # The result isn't plain data, so it may be an object that the return annotation names.
        receiver = _as_function_of_result(handler)
        with _rewording_errors_for_result(), _savepoints(), allowing_nul():
            typed = to_storable(receiver, _NAME, result, is_result=True)
        if not isinstance(typed, Typed):
            raise
    # A result near the size limit is better stored without its field names than not at all.
    with suppress(PayloadTooLarge), allowing_nul():
        noted = add_fields_note(receiver, _NAME, result, _add_safe_note(result, typed))
        return _encode_typed(noted, max_bytes)
    return _encode_typed(typed, max_bytes)


def _add_safe_note(result: Any, typed: Typed) -> Typed:
    """Note the positions of the safe text that is beside a result's objects."""
    if not may_have_safe_text([result]):
        return typed
    # Start from a copy in which no text is safe.
    data = decode_value(encode_value(Typed(typed.data), _NAME)).data
    positions = find_safe_text(Typed(data_with_safe_text(data, result)))
    return Typed(typed.data, typed.notes | {SAFE_BESIDE_NOTE: positions}) if positions else typed


def _encode_plain(handler: Handler | None, result: Any, max_bytes: int) -> str:
    text = encode_result(result, max_bytes=max_bytes)
    if not may_have_safe_text([result]) or (handler is not None and returned_classes(handler)):
        return text
    # A result near a limit is better stored as plain text than not at all.
    with suppress(InvalidPayload), allowing_nul():
        if positions := find_safe_text(result):
            return _encode_typed(Typed(decode_value(text), {SAFE_NOTE: positions}), max_bytes)
    return text


def _encode_typed(typed: Typed, max_bytes: int) -> str:
    # Encode it like an argument, and then replace its tags by those of a result.
    text = encode_result(Typed(_merge_notes(typed)), max_bytes=max_bytes)
    encoded = json.loads(text)[TYPED]
    return encode({NOT_STORED_TAG: {NOT_STORED_TAG: _replace_tag(encoded, PAIRS, NOT_STORED_TAG)}})


def is_typed(decrypted: Any) -> bool:
    """Return whether a result, given as decrypted and parsed JSON, was returned as an object."""
    tag, content = split_tag(decrypted)
    return tag == NOT_STORED_TAG and split_tag(content)[0] == NOT_STORED_TAG


def result_data_for_display(decrypted: Any) -> Any:
    """Return the encoded data of any result, for display."""
    if not is_typed(decrypted):
        return unstamp_result(decrypted)
    with allowing_nul():
        return to_json(Typed(decode_typed(decrypted).data), (_NAME,))[TYPED]


def decode_typed(decrypted: Any) -> Typed:
    """Return the data and notes of a result that ``is_typed``, or raise UndecodablePayload."""
    data = decode_stored(
        _replace_tag(decrypted[NOT_STORED_TAG][NOT_STORED_TAG], NOT_STORED_TAG, PAIRS)
    )
    if not isinstance(data, dict):
        return Typed(data)
    notes = data.pop(_NOTES, {})
    return Typed(data.get(_BOX, data), notes)


def rebuild_returned(handler: Handler, typed: Typed) -> Any:
    """Return the object that a handler has returned, or raise InvalidPayload. Runs validators."""
    if not returned_classes(handler):
        return typed.data
    with _rewording_errors_for_result(), allowing_nul():
        return rebuild(_as_function_of_result(handler), _NAME, typed, is_result=True)


def restore_enum_members(handler: Handler, plain: Any) -> Any:
    """Restore the enum members in a result, such as TextChoices, from their stored values."""
    receiver = _as_function_of_result(handler)
    kinds = classes_in(parameter_annotation(receiver, _NAME)) or returned_classes(handler)
    if kinds and all(isinstance(kind, EnumType) for kind in kinds):
        with suppress(InvalidPayload):
            if (rebuilt := rebuild_enum_members(receiver, _NAME, plain)) == plain:
                return rebuilt
    return plain


def _merge_notes(typed: Typed) -> Any:
    """Merge a result's notes into its data, which is boxed first if necessary."""
    data = typed.data
    notes = {_NOTES: typed.notes} if typed.notes else {}
    if isinstance(data, dict) and data.keys().isdisjoint({_BOX, _NOTES}):
        return data | notes
    if notes or isinstance(data, dict | str | int | float | None):
        return {_BOX: data} | notes
    return data


def _replace_tag(encoded: Any, old: str, new: str) -> Any:
    """Replace a type tag throughout an encoded value, but no dict's key that looks like it."""
    tag, content = split_tag(encoded)
    if isinstance(content, list):
        content = [_replace_tag(member, old, new) for member in content]
    elif isinstance(content, dict):
        content = {key: _replace_tag(member, old, new) for key, member in content.items()}
    if tag is None:
        return content
    return {new if tag == old else tag: content}


@lru_cache(1024)
def _as_function_of_result(handler: Handler) -> Handler:
    """Return a dummy function whose parameter ``result`` has the handler's return annotation.

    With it, the code for arguments can store and rebuild a result too.
    """
    annotation = read_signature(handler).return_annotation
    parameter = Parameter(_NAME, Parameter.KEYWORD_ONLY, annotation=annotation)
    receiver: Any = wraps(handler)(lambda result: None)
    receiver.__signature__ = Signature([parameter])
    return cast(Handler, receiver)


@contextmanager
def _rewording_errors_for_result() -> Iterator[None]:
    """Make an error that is raised in the block say "The result", not "The argument result"."""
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
