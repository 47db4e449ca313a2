"""Prepare the objects among a job's arguments for storage, by where the arguments come from.

They come from code, from a person in a form or a command, from a schedule, or from ``upcast``. An
*object* is an instance of a pydantic model, a dataclass or an enum. It is stored as its *data*,
such as a dict of its fields. To *tag* data is to wrap it in ``Typed``, which makes the worker
build the annotated class from it. Untagged data reaches the handler as it is.

This module has one function for each source: ``encode_call``, ``from_person``, ``from_schedule``
and ``from_upcast``. They rely on two functions of objects.py. ``to_storable`` turns an object into
tagged data. ``tag_edited_data`` tags data that a person or ``upcast`` has made from a stored
argument, and carries over those of the argument's extra attributes that still apply.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from copy import deepcopy
from typing import Any

from ..exceptions import InvalidPayload, PayloadTooLarge
from .attributes import enum_members_in, is_model, is_plain, to_data
from .catalogs import classes_in, get_catalog, is_data_in_place_of_object
from .codec import SCALARS, Typed, untagged
from .objects import (
    has_hidden_state,
    prepare_for_schedule,
    rebuild,
    rebuild_input,
    tag_edited_data,
    to_storable,
)
from .payloads import encode_payload
from .signatures import parameter_annotation

#: The handler, or its schema if it has one.
Receiver = Callable[..., Any]
Arguments = Mapping[str, Any]


def encode_call(receiver: Receiver, arguments: Arguments, *, max_bytes: int, setting: str) -> str:
    """Like ``encode_payload``, for arguments that may have objects."""
    # Most calls have only plain values, so try that first. Enum members need a closer look.
    try:
        payload = encode_payload(arguments, max_bytes=max_bytes, setting=setting)
        has_only_scalars = SCALARS.issuperset(map(type, arguments.values()))
        if has_only_scalars or next(enum_members_in(arguments), None) is None:
            return payload
    except PayloadTooLarge:
        raise
    except InvalidPayload:
        pass
    stored = {name: to_storable(receiver, name, value) for name, value in arguments.items()}
    return encode_payload(stored, max_bytes=max_bytes, setting=setting)


def from_person(receiver: Receiver, arguments: Arguments, stored: Arguments) -> dict[str, Any]:
    """Convert what was entered in a form or a command, perhaps by editing ``stored`` arguments.

    Raises:
        InvalidPayload: an argument doesn't fit its class.
    """
    converted = {}
    for name, entered in arguments.items():
        previous = stored.get(name)
        if isinstance(entered, Typed):
            # Take only the data. The notes in a Typed set attributes without running validators,
            # so they may come only from the stored argument.
            value = tag_edited_data(entered.data, previous)
        else:
            # A pydantic schema converts its own input.
            value = entered if is_model(receiver) else _tag_plain_data(receiver, name, entered)
        # Build the object to validate it. A changed argument is returned as that object.
        is_changed = value != previous
        build = rebuild_input if is_changed else rebuild
        built = build(receiver, name, _copy_if_typed(value))
        converted[name] = built if is_changed else value
    return converted


def reject_edits_of_hidden_state(arguments: Arguments, stored: Arguments) -> None:
    """Raise InvalidPayload if a person has edited an object of which they saw only a part.

    The hidden part may be a generated idempotency key. If the edit kept it, a new payment would be
    dropped as a duplicate. If it got a new one, a corrected payment could be made twice.
    """
    for name, entered in arguments.items():
        previous = stored.get(name)
        if has_hidden_state(previous) and untagged(entered) != untagged(previous):
            raise InvalidPayload(
                f"The argument {name} cannot be edited, because it has attributes that aren't "
                "shown here, such as a generated key. Leave it unchanged, or enqueue a new job.",
                argument=name,
            )


def from_schedule(receiver: Receiver, arguments: Arguments) -> dict[str, Any]:
    """Return the arguments that a schedule stores, or raise InvalidPayload."""
    stored = {}
    for name, passed in arguments.items():
        value = to_storable(receiver, name, passed)
        if isinstance(value, Typed):
            # Drop the attributes that each run should compute itself, such as today's date.
            value = prepare_for_schedule(value)
        elif not is_model(receiver):
            value = _tag_plain_data(receiver, name, value)
            # Build the object only to validate the data.
            rebuild_input(receiver, name, _copy_if_typed(value))
        stored[name] = value
    return stored


def from_scheduled_run(receiver: Receiver, arguments: Arguments) -> dict[str, Any]:
    """Tag the data of a schedule that is stored untagged, as when it was saved without code."""
    if is_model(receiver):
        return dict(arguments)
    return {name: _tag_plain_data(receiver, name, value) for name, value in arguments.items()}


def from_upcast(receiver: Receiver, upcasted: Arguments, stored: Arguments) -> dict[str, Any]:
    """Tag the arguments that ``upcast`` has made of the data of the ``stored`` ones."""
    stored_objects = {name: value for name, value in stored.items() if isinstance(value, Typed)}
    removed_objects = [value for name, value in stored_objects.items() if name not in upcasted]
    converted = {}
    for name, value in upcasted.items():
        annotation = parameter_annotation(receiver, name)
        # The stored object that this argument was made from, if there is one.
        if name in stored:
            previous = stored_objects.get(name)
        else:
            previous = _find_renamed(value, removed_objects)
        is_added_beside_objects = bool(stored_objects) and name not in stored
        if not get_catalog(annotation).has_objects:
            # The annotation has no class to build.
            converted[name] = value
        elif not is_plain(Typed(value)) and not is_data_in_place_of_object(value, annotation):
            # The value isn't data, and has the annotated type: upcast has returned the object.
            converted[name] = value
            if previous or is_added_beside_objects:
                with suppress(InvalidPayload):
                    converted[name] = to_storable(receiver, name, value)
        elif previous or (is_added_beside_objects and classes_in(annotation)):
            # Data that replaces a stored object, or that upcast has added beside one, is tagged.
            converted[name] = tag_edited_data(to_data(value), previous)
        else:
            converted[name] = _tag_plain_data(receiver, name, value)
    return converted


def _find_renamed(data: Any, removed: list[Typed]) -> Typed | None:
    """Return the one removed argument that has this data, apart from added fields."""
    matches = [typed for typed in removed if typed.data == data]
    if not matches and isinstance(data, dict):
        objects = [typed for typed in removed if isinstance(typed.data, dict)]
        matches = [typed for typed in objects if typed.data.items() <= data.items()]
    return matches[0] if len(matches) == 1 else None


def _copy_if_typed(value: Any) -> Any:
    """Protect data from a constructor that changes its input."""
    return deepcopy(value) if isinstance(value, Typed) else value


def _tag_plain_data(receiver: Receiver, name: str, value: Any) -> Any:
    """Tag plain data that stands where the annotation needs an object."""
    if isinstance(value, Typed):
        return value
    if not is_data_in_place_of_object(value, parameter_annotation(receiver, name)):
        return value
    return tag_edited_data(to_data(value))
