"""Store pydantic models, dataclasses and enum members as data, and rebuild them by annotation."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import fields, is_dataclass
from enum import Enum, EnumType
from itertools import cycle
from types import UnionType
from typing import Any, Final, Union, get_args, get_origin, get_type_hints

from ...conf import get_settings
from ...exceptions import InvalidPayload
from .codec import Typed, from_json, to_json
from .payloads import encode_payload
from .signatures import annotation_of

_COLLECTIONS: Final = (list, tuple, set, frozenset)


def to_storable(function: Callable[..., Any], name: str, value: Any) -> Any:
    """Return an object as Typed, unless it can be stored as it is or its annotation lacks it."""
    with suppress(InvalidPayload):
        encode_payload({name: value}, max_bytes=get_settings().max_stored_payload_bytes)
        return value
    if not classes_in(annotation_of(function, name)):
        return value
    with suppress(RecursionError):
        typed = from_json(to_json(Typed(to_data(value)), (name,)))
        if rebuild(function, name, typed) == value:
            return typed
    problem = "would not arrive equal. Compare its types with the annotations, and its validators."
    raise InvalidPayload(f"The argument {name} {problem}", argument=name)


def rebuild(function: Callable[..., Any], name: str, value: Any) -> Any:
    """Reverse :func:`to_storable`. An untagged value is never converted, so a dict stays one."""
    if not isinstance(value, Typed):
        return value
    try:
        if (annotation := annotation_of(function, name)) is not None:
            return _build(value.data, annotation)
        problem = "the parameter is missing, or its class is not imported at run time."
    except Exception as error:
        problem = without_values(error)
    raise InvalidPayload(f"The argument {name} cannot be rebuilt: {problem}", argument=name)


def classes_in(annotation: Any) -> list[Any]:
    """Return the models, dataclasses and enums that an annotation names."""
    kind = get_origin(annotation) or annotation
    if isinstance(kind, EnumType) or is_dataclass(kind) or hasattr(kind, "model_fields"):
        return [kind]
    return [one for part in get_args(annotation) for one in classes_in(part)]


def to_data(value: Any, leaf: Callable[[Any], Any] = lambda value: value) -> Any:
    """Replace models and dataclasses with dicts, and enum members with their values."""
    if isinstance(value, Enum):
        return to_data(value.value)
    if hasattr(kind := type(value), "model_fields"):
        return _data_of_model(value)
    if is_dataclass(kind):
        names = [one.name for one in fields(kind) if one.init]
        return {name: to_data(getattr(value, name), leaf) for name in names}
    if kind is dict:
        return {to_data(key, leaf): to_data(item, leaf) for key, item in value.items()}
    return kind(to_data(item, leaf) for item in value) if kind in _COLLECTIONS else leaf(value)


def _data_of_model(model: Any) -> Any:
    # Not model_dump(): it is meant for output, and may rename, mask or drop fields.
    if getattr(model, "__pydantic_root_model__", False):
        return to_data(model.root, _data_of_field)
    data, declared = {}, type(model).model_fields
    for name, item in model:
        if name in model.model_fields_set or not _stays_unset(declared.get(name), item):
            alias = getattr(declared.get(name), "validation_alias", None)
            data[alias if isinstance(alias, str) else name] = to_data(item, _data_of_field)
    return data


def _stays_unset(field: Any, item: Any) -> bool:
    """Return whether a field's default gives ``item`` again. A Literal may tell models apart."""
    if field is None or get_args(field.annotation) == (item,):
        return False
    is_empty = field.default_factory in (dict, *_COLLECTIONS) and not item
    return is_empty or bool(item == field.default)


def _check_kept(stored: Any, rebuilt: Any) -> None:
    """Raise TypeError if a model has ignored stored data, as it would after a field's rename."""
    if isinstance(stored, dict) and isinstance(rebuilt, dict):
        for name in set(map(str, stored)).difference(map(str, rebuilt)):
            raise TypeError(f"its class has no field {name!r}.")
        stored, rebuilt = list(stored.values()), list(map(rebuilt.get, stored))
    if isinstance(stored, list | tuple) and isinstance(rebuilt, list | tuple):
        for pair in zip(stored, rebuilt, strict=False):
            _check_kept(*pair)


def _data_of_field(value: Any) -> Any:
    """Return pydantic's JSON for what we can't store, such as a URL. It would mask a secret."""
    from pydantic_core import to_jsonable_python  # noqa: PLC0415

    with suppress(InvalidPayload):
        to_json(value, ("field",))
        return value
    with suppress(Exception):
        if not hasattr(value, "get_secret_value"):
            return to_jsonable_python(value, serialize_unknown=True)
    return value


def _build(data: Any, annotation: Any) -> Any:  # noqa: PLR0911
    if data is None or not (classes := classes_in(annotation)):
        return data
    kind, parts = get_origin(annotation) or annotation, get_args(annotation)
    if kind in (Union, UnionType):
        return _build_first(data, *filter(classes_in, parts))
    if kind not in classes and isinstance(data, dict):
        return {_build(key, parts[0]): _build(item, parts[1]) for key, item in data.items()}
    if kind not in classes and type(data) in _COLLECTIONS:
        return type(data)(map(_build, data, cycle(one for one in parts if one is not ...)))
    if isinstance(kind, type) and is_dataclass(kind) and isinstance(data, dict):
        hints = get_type_hints(kind)
        return kind(**{name: _build(item, hints.get(name)) for name, item in data.items()})
    if hasattr(kind, "model_fields"):
        _check_kept(data, to_data(model := kind.model_validate(data, strict=False)))
        return model
    with suppress(ValueError):
        # An enum's own error quotes the value, which may be confidential.
        if isinstance(kind, EnumType):
            return kind(data)
    raise TypeError(f"this {type(data).__name__} is not a valid {kind.__name__}.")


def _build_first(data: Any, *members: Any) -> Any:
    """Build the first member of a union that the data fits."""
    for member in members[:-1]:
        with suppress(TypeError, ValueError):
            return _build(data, member)
    return _build(data, members[-1])


def without_values(error: Exception) -> str:
    """Return a validation error's message without the argument values that pydantic quotes."""
    if not hasattr(error, "errors"):
        return str(error)
    details = error.errors(include_url=False, include_context=False, include_input=False)
    return "; ".join(f"{'.'.join(map(str, one['loc']))}: {one['msg']}" for one in details)
