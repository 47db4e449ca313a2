"""Store a value attribute by attribute, when its constructor can't rebuild it from its fields.

The result is a *snapshot*: plain data, in which an object is a dict with the key ``@class``.
``Money(cents=5)`` becomes ``{"@class": "shop.money:Money", "@content": {"cents": 5}}``.

Unlike a pickle, it imports nothing: it can name only the classes that the handler's type
annotations lead to, which a ``Catalog`` lists. Restoring a pydantic model or a dataclass runs
neither its constructor nor its validators.

In this module, *model* always means a pydantic model, and ``kind`` is a class. ``Misfit`` is the
error for a value that can't be stored, or a snapshot that no longer fits its class.
"""

from __future__ import annotations

import json
from collections.abc import Container
from contextlib import suppress
from dataclasses import MISSING, fields
from enum import Enum, EnumType
from hashlib import sha256
from typing import Any, Final

from ..exceptions import InvalidPayload
from .attributes import (
    field_names,
    has_fields,
    is_model,
    is_plain,
    is_root_model,
    read_attributes,
    set_attribute,
    storable_field_value,
    to_data,
)
from .builders import Misfit, unknown_field
from .catalogs import SCALARS, Catalog, get_type_adapter, qualified_name
from .codec import to_json

#: The keys of an object's snapshot. No field has such a name, so a search by field can't match
#: them. _CONTENT has the declared fields, or the value of an object that has no fields.
_CLASS: Final = "@class"
_CONTENT: Final = "@content"
#: The attributes that are not fields, such as private ones.
_NON_FIELDS: Final = "@others"
#: A pydantic model's undeclared fields (``model_extra``).
_EXTRA: Final = "@extra"
#: The names of the fields that were set explicitly (``model_fields_set``).
_FIELDS_SET: Final = "@given"

_BUILT_IN: Final[dict[str, Any]] = {
    "dict": dict,
    "set": set,
    "frozenset": frozenset,
    "bytes": bytes.fromhex,
}


class Snapshots:
    """Takes and restores the snapshots of one argument or result.

    ``budget`` limits how many nested values ``take`` may copy in all. The default of 0 suits only
    ``restore``. With ``is_result``, a snapshot may have fields that its class has lost since, and
    ``_without_removed`` drops them.
    """

    def __init__(self, catalog: Catalog, budget: int = 0, *, is_result: bool = False) -> None:
        self._is_result = is_result
        self._classes = catalog.classes
        self._budget = budget

    def take(self, value: Any, shared: Container[int] = ()) -> Any:
        """Return a value as plain data.

        ``shared`` has the ids of objects that are stored elsewhere in the argument, such as the
        one that contains this value. A copy would be a second object, so meeting one is an error.

        Raises:
            Misfit: the value can't be copied.
        """
        kind = type(value)
        self._budget -= 1
        if self._budget < 0 or id(value) in shared:
            raise Misfit("it is too large, or refers to itself.")
        if kind in (list, tuple):
            return kind(self.take(part, shared) for part in value)
        if kind is dict and all(type(key) is str and key != _CLASS for key in value):
            return {key: self.take(part, shared) for key, part in value.items()}
        if kind is dict:
            return {_CLASS: "dict", _CONTENT: self.take(list(map(list, value.items())), shared)}
        if kind in (set, frozenset):
            members = self.take(list(value), shared)
            return {_CLASS: kind.__name__, _CONTENT: sorted(members, key=repr)}
        if not (has_fields(kind) or isinstance(value, Enum)):
            return self._take_scalar(value)
        if self._classes.get(qualified_name(kind)) is not kind:
            raise Misfit(f"no annotation names the class {kind.__name__}.")
        return {_CLASS: qualified_name(kind)} | self._take_state(value, shared)

    def _take_state(self, instance: Any, shared: Container[int]) -> dict[str, Any]:
        """Return the entries of the snapshot of an enum member, a model or a dataclass."""
        if isinstance(instance, Enum):
            return {_CONTENT: to_data(instance)}
        state = read_attributes(instance)
        names = field_names(type(instance))
        parts: dict[str, Any] = {
            _CONTENT: {name: state.pop(name) for name in names if name in state}
        }
        if is_model(type(instance)):
            parts[_FIELDS_SET] = sorted(instance.model_fields_set)
            parts[_EXTRA] = {name: state.pop(name, None) for name in instance.model_extra or ()}
        parts[_NON_FIELDS] = state
        return {key: self.take(part, shared) for key, part in parts.items() if part}

    def _take_scalar(self, value: Any) -> Any:
        """Return the snapshot of a value that has no fields, such as a number or a URL.

        If an annotation names its class or a base class, and pydantic can read that class, record
        the class so that pydantic can restore the value.
        """
        if type(value) is bytes:
            return {_CLASS: "bytes", _CONTENT: value.hex()}
        for base in type(value).__mro__[:-1]:
            if base in (*SCALARS, dict, list):
                break
            is_known = qualified_name(base) in self._classes and get_type_adapter(base) is not None
            if is_known and is_plain(data := storable_field_value(value)):
                return {_CLASS: qualified_name(base), _CONTENT: data}
        if not is_plain(value):
            raise Misfit(f"its {type(value).__name__} cannot be stored.")
        return value

    def restore(self, snapshot: Any) -> Any:
        """Reverse ``take``."""
        if type(snapshot) in (list, tuple):
            return type(snapshot)(map(self.restore, snapshot))
        if type(snapshot) is not dict:
            return snapshot
        if _CLASS not in snapshot:
            return {key: self.restore(part) for key, part in snapshot.items()}
        kind = self._find_class(snapshot[_CLASS])
        if self._is_result and has_fields(kind):
            snapshot = _without_removed(kind, snapshot)
        parts = {key: self.restore(part) for key, part in snapshot.items()}
        if has_fields(kind):
            return _restore_object(kind, parts)
        if isinstance(kind, EnumType) or parts[_CLASS] in _BUILT_IN:
            return kind(parts[_CONTENT])
        return get_type_adapter(kind).validate_python(parts[_CONTENT])

    def _find_class(self, name: str) -> Any:
        """Return the catalog's class with this ``module:name``, or raise Misfit."""
        if (kind := _BUILT_IN.get(name, self._classes.get(name))) is not None:
            return kind
        # It may have moved to another module.
        short = _without_module(name)
        matches = [kind for kind in self._classes.values() if kind.__qualname__ == short]
        if len(matches) != 1:
            raise Misfit(f"no annotation names the class {short}.")
        return matches[0]


def _without_module(name: str) -> str:
    return name.partition(":")[2]


def _without_removed(kind: Any, snapshot: dict[str, Any]) -> dict[str, Any]:
    """Drop the fields that a class has lost, unless it has also gained one.

    A lost and a new field may be one that was renamed, so dropping it would lose data.
    """
    content = snapshot.get(_CONTENT, {})
    names = field_names(kind)
    has_only_lost_fields = content.keys() > set(names)
    if not has_only_lost_fields:
        return snapshot
    removed = content.keys() - names
    fields_set = [name for name in snapshot.get(_FIELDS_SET, ()) if name not in removed]
    return snapshot | {_CONTENT: {name: content[name] for name in names}, _FIELDS_SET: fields_set}


def _restore_object(kind: Any, parts: dict[str, Any]) -> Any:
    """Create a model or a dataclass without its constructor, and set its attributes."""
    content = parts.get(_CONTENT, {})
    names = field_names(kind)
    if content.keys() - names:
        raise unknown_field(kind)
    instance = object.__new__(kind)
    # Set the internal attributes that pydantic's constructor would have set.
    if is_model(kind):
        object.__setattr__(instance, "__pydantic_fields_set__", set(parts.get(_FIELDS_SET, ())))
    if is_model(kind) and not is_root_model(kind):
        extra = parts.get(_EXTRA, {} if kind.model_config.get("extra") == "allow" else None)
        object.__setattr__(instance, "__pydantic_extra__", extra)
        object.__setattr__(instance, "__pydantic_private__", None)
    if getattr(kind, "__private_attributes__", None):
        object.__setattr__(instance, "__pydantic_private__", {})
    for name in names:
        value = content[name] if name in content else _field_default(kind, name)
        if value is not MISSING:
            set_attribute(instance, name, value)
    for name, value in parts.get(_NON_FIELDS, {}).items():
        set_attribute(instance, name, value)
    return instance


def _field_default(kind: Any, name: str) -> Any:
    """Return the value of a field that was added after the snapshot was taken."""
    if not is_model(kind):
        field = next(field for field in fields(kind) if field.name == name)
        if field.default_factory is not MISSING:
            return field.default_factory()
        if field.default is not MISSING or not field.init:
            return field.default
    elif not kind.model_fields[name].is_required():
        return kind.model_fields[name].get_default(call_default_factory=True)
    raise Misfit(f"the field {kind.__name__}.{name} is missing.")


def fingerprint(value: Any) -> str:
    """Return a hash of what ``==`` compares, to tell apart objects that have the same data.

    It becomes part of a job's unique, group and limit keys, and has nothing to do with the
    fingerprint of an error.
    """
    kind = type(value)
    parts: list[Any] = []
    if has_fields(kind):
        state = read_attributes(value)
        if not is_model(kind):
            state = {field.name: state.get(field.name) for field in fields(kind) if field.compare}
        parts = [kind.__qualname__, fingerprint(state)]
    elif isinstance(value, Enum):
        parts = [kind.__qualname__, value.name]
    elif isinstance(value, dict | set | frozenset):
        parts = sorted(map(fingerprint, value.items() if isinstance(value, dict) else value))
    elif isinstance(value, list | tuple):
        parts = list(map(fingerprint, value))
    else:
        with suppress(InvalidPayload):
            parts = [to_json(storable_field_value(value), ("value",))]
    return sha256(json.dumps(parts).encode()).hexdigest()[:32]
