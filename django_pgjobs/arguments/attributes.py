"""Read, write and compare the state of pydantic models and dataclasses.

In this package, a *model* is always a pydantic model, and ``kind`` is a class. An object's *data*
is a dict of the fields that it is constructed from, which is what a job stores. Its *state* is all
of its attributes. A *plain* value can be stored without the help of an annotation.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import Field, fields, is_dataclass
from datetime import date, time
from decimal import Decimal
from enum import Enum
from types import MemberDescriptorType
from typing import Any, Final, get_args

from django.utils.functional import Promise, cached_property

from ..exceptions import InvalidPayload
from .codec import EnteredFloat, to_json

COLLECTIONS: Final = (list, tuple, set, frozenset)

#: Stands for an attribute or an item that doesn't exist.
ABSENT: Final[Any] = object()

#: Metadata for a field that was added to a released dataclass. Its default isn't stored, so that
#: the unique key of a stored job stays the same.
ADDED_FIELD: Final = {"django_pgjobs": "added"}


class Unhashables(list[Any]):
    """The data of a set of frozen objects, or of a dict that has them as keys."""


def is_model(kind: Any) -> bool:
    """Return whether a class is a pydantic model."""
    return hasattr(kind, "model_fields")


def has_fields(kind: Any) -> bool:
    """Return whether a class is a model or a dataclass."""
    return (is_model(kind) or is_dataclass(kind)) and not issubclass(kind, Enum)


def is_root_model(kind: Any) -> bool:
    """Return whether a class is a pydantic ``RootModel``, which wraps a single value."""
    return bool(getattr(kind, "__pydantic_root_model__", False))


def is_plain(value: Any) -> bool:
    """Return whether a value can be stored without an annotation."""
    try:
        to_json(value, ("value",))
    except InvalidPayload:
        return False
    return True


def field_names(kind: Any) -> list[str]:
    return list(kind.model_fields) if is_model(kind) else [field.name for field in fields(kind)]


def read_attributes(instance: Any) -> dict[str, Any]:
    """Return all attributes of an object by name, except its cached properties."""
    kind: type = type(instance)
    ignored = _cached_names(kind)
    attributes = getattr(instance, "__dict__", {})
    state = {name: value for name, value in attributes.items() if name not in ignored}
    if is_model(kind):
        return state | (instance.model_extra or {}) | (instance.__pydantic_private__ or {})
    names = (*field_names(kind), *_slot_names(kind))
    return state | {name: getattr(instance, name) for name in names if hasattr(instance, name)}


def _descriptor_names(kind: type, *types: type) -> list[str]:
    members = (member for base in kind.__mro__ for member in vars(base).items())
    return [name for name, member in members if issubclass(type(member), types)]


@functools.lru_cache(1024)
def _cached_names(kind: Any) -> set[str]:
    # Box[int](…) notes its type parameters on the instance.
    return {"__orig_class__", *_descriptor_names(kind, functools.cached_property, cached_property)}


@functools.lru_cache(1024)
def _slot_names(kind: Any) -> list[str]:
    return _descriptor_names(kind, MemberDescriptorType)


def set_attribute(instance: Any, name: str, value: Any) -> None:
    """Set an attribute without validating it, even if the object is frozen."""
    kind = type(instance)
    if not is_model(kind):
        object.__setattr__(instance, name, value)
    elif name in kind.__private_attributes__:
        instance.__pydantic_private__[name] = value
    elif name in (instance.model_extra or ()):
        instance.model_extra[name] = value
    else:
        vars(instance)[name] = value


def forget_caches(instance: Any) -> None:
    """Drop the values of cached properties, which a constructor may have read."""
    kind: type = type(instance)
    for name in _cached_names(kind):
        getattr(instance, "__dict__", {}).pop(name, None)


def stored_name(kind: Any, name: str) -> str:
    """Return the key of a field in an object's data."""
    field = kind.model_fields.get(name) if is_model(kind) else None
    alias = getattr(field, "validation_alias", None)
    return alias if isinstance(alias, str) else name


def constructor_inputs(instance: Any) -> dict[str, Any]:
    """Return the fields that an object is constructed from, by name."""
    kind = type(instance)
    if not is_model(kind):
        return {
            field.name: getattr(instance, field.name)
            for field in fields(kind)
            if _belongs_in_data(field, instance)
        }
    if is_root_model(kind):
        return {"root": instance.root}
    declared = kind.model_fields
    inputs = {}
    for name, value in vars(instance).items():
        if name not in declared:
            continue
        if name in instance.model_fields_set or not _is_given_by_default(declared[name], value):
            inputs[name] = value
    return inputs | (instance.model_extra or {})


def _belongs_in_data(field: Field[Any], instance: Any) -> bool:
    """Return whether a dataclass's field belongs in its data. See ``ADDED_FIELD``."""
    if dict(field.metadata) == ADDED_FIELD:
        return not is_equal(getattr(instance, field.name), field.default)
    return field.init


def _is_given_by_default(field: Any, value: Any) -> bool:
    """Return whether a field can be left out of the data, because its default gives ``value``.

    A Literal field is always stored, because it may tell the models of a union apart.
    """
    if get_args(field.annotation) == (value,):
        return False
    is_empty = field.default_factory in (dict, *COLLECTIONS) and not value
    return is_empty or is_equal(value, field.default)


def to_data(value: Any, leaf: Callable[[Any], Any] = lambda value: value) -> Any:
    """Replace models and dataclasses with dicts, and enum members with their values.

    Unique keys are made of this data, so its form must not change.

    ``leaf`` converts each value that is neither one of these nor a collection.
    """
    kind = type(value)
    if isinstance(value, Enum):
        return to_data(value.value)
    if has_fields(kind):
        # Not model_dump(): it is meant for output, and may rename, mask or drop fields.
        leaf = storable_field_value if is_model(kind) else leaf
        inputs = constructor_inputs(value).items()
        data = {stored_name(kind, name): to_data(part, leaf) for name, part in inputs}
        return data["root"] if is_root_model(kind) else data
    if kind is dict:
        items = [[to_data(key, leaf), to_data(part, leaf)] for key, part in value.items()]
    elif kind in COLLECTIONS:
        items = [to_data(part, leaf) for part in value]
    else:
        return leaf(value)
    try:
        return kind(items)
    except TypeError:
        # The members of a set, or the keys of a dict, have become dicts, which can't be hashed.
        return Unhashables(sorted(items, key=repr))


def storable_field_value(value: Any) -> Any:
    """Return the value of a model's field in a form that we can store.

    A plain value stays as it is, and so does a secret, which pydantic would mask. Any other value,
    such as a URL, becomes pydantic's JSON for it.
    """
    if type(value) is bytes:
        text = value.decode(errors="replace")
        return text if text.encode() == value and is_plain(text) else value.hex()
    if not is_plain(value) and not hasattr(value, "get_secret_value"):
        with suppress(Exception):
            from pydantic_core import to_jsonable_python  # noqa: PLC0415

            return to_jsonable_python(value, serialize_unknown=True)
    return value


def enum_members_in(value: Any) -> Iterator[Enum]:
    """Yield the enum members in a value that can be stored as it is."""
    if isinstance(value, Enum):
        yield value
    elif isinstance(value, (dict, *COLLECTIONS)):
        parts = (*value, *value.values()) if isinstance(value, dict) else value
        for part in parts:
            if type(part) is not str and type(part) is not int:
                yield from enum_members_in(part)


def is_equal(first: Any, second: Any) -> bool:
    """Like ``==``, which may raise for an array or a cycle."""
    with suppress(Exception):
        return first is second or bool(first == second)
    return False


def find_difference_path(
    sent: Any, arrived: Any, seen: set[tuple[int, int]] | None = None
) -> str | None:
    """Return the path of the first attribute in which two values differ, such as ``.lines.key``.

    Return None if they have the same types and state. Return "" if they differ, but not inside an
    attribute, as 1 and 2 do. ``seen`` has the pairs that were compared already, to survive cycles.
    """
    if sent is arrived:
        return None
    seen = set() if seen is None else seen
    kind = type(sent)
    if not (has_fields(kind) or isinstance(sent, (dict, *COLLECTIONS))):
        return None if _is_same_scalar(sent, arrived) else ""
    if kind is not type(arrived) or (not has_fields(kind) and len(sent) != len(arrived)):
        return ""
    if (id(sent), id(arrived)) not in seen:
        seen.add((id(sent), id(arrived)))
        for label, first, second in _corresponding_parts(sent, arrived):
            if (change := find_difference_path(first, second, seen)) is not None:
                return label + change
    return None


def _corresponding_parts(sent: Any, arrived: Any) -> Iterator[tuple[str, Any, Any]]:
    """Yield the label and both versions of each attribute or item of two values of one type."""
    if has_fields(type(sent)):
        first = read_attributes(sent)
        second = read_attributes(arrived)
        # The name of an extra field is data, like a dict's key.
        extra = (sent.model_extra or ()) if is_model(type(sent)) else ()
        for name in first | second:
            label = "" if name in extra else f".{name}"
            yield label, first.get(name, ABSENT), second.get(name, ABSENT)
    elif isinstance(sent, set | frozenset):
        members = {member: member for member in arrived}
        yield from (("", member, members.get(member, ABSENT)) for member in sent)
    else:
        yield from (("", *pair) for pair in zip(sent, arrived, strict=True))
        if isinstance(sent, dict):
            yield from (("", *pair) for pair in zip(sent.values(), arrived.values(), strict=True))


def _is_same_scalar(sent: Any, arrived: Any) -> bool:
    """Return whether two values without parts are equal and have the same type.

    A lazy text may arrive as a string, and a float from a form as an ordinary float.
    """
    if isinstance(sent, date | time | Decimal) and is_plain(sent) and is_plain(arrived):
        # == ignores time zones and trailing zeros.
        return bool(to_json(sent, ("sent",)) == to_json(arrived, ("arrived",)))
    if isinstance(sent, EnteredFloat):
        sent = float(sent)
    kind = str if isinstance(sent, Promise) else type(sent)
    return type(arrived) in {kind, type(sent)} and is_equal(sent, arrived)
