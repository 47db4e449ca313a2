"""Store pydantic models, dataclasses and enum members as data, and rebuild them by annotation."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import fields, is_dataclass
from enum import Enum, EnumType
from types import UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

from ...conf import get_settings
from ...exceptions import InvalidPayload
from .codec import Typed, from_json, to_json
from .payloads import encode_payload
from .signatures import annotation_of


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


def to_data(value: Any) -> Any:
    """Replace models and dataclasses with dicts, and enum members with their values."""
    if isinstance(value, Enum):
        return to_data(value.value)
    if hasattr(kind := type(value), "model_fields"):
        # Not model_dump(): it is meant for output, and may rename, mask or drop fields.
        aliases = {name: field.validation_alias for name, field in kind.model_fields.items()}
        return {
            alias if isinstance(alias := aliases.get(name), str) else name: to_data(item)
            for name, item in value
            if item is not None or name in value.model_fields_set
        }
    if is_dataclass(kind):
        return {one.name: to_data(getattr(value, one.name)) for one in fields(kind) if one.init}
    if kind is dict:
        return {to_data(key): to_data(item) for key, item in value.items()}
    return kind(map(to_data, value)) if kind in (list, tuple, set, frozenset) else value


def _build(data: Any, annotation: Any) -> Any:  # noqa: PLR0911
    if data is None or not (classes := classes_in(annotation)):
        return data
    kind, parts = get_origin(annotation) or annotation, get_args(annotation)
    if kind in (Union, UnionType):
        return _build(data, next(filter(classes_in, parts)))
    if kind not in classes and isinstance(data, dict):
        return {_build(key, parts[0]): _build(item, parts[1]) for key, item in data.items()}
    if kind not in classes and type(data) in (list, tuple, set, frozenset):
        return type(data)(_build(item, parts[0]) for item in data)
    if isinstance(kind, type) and is_dataclass(kind) and isinstance(data, dict):
        hints = get_type_hints(kind)
        return kind(**{name: _build(item, hints.get(name)) for name, item in data.items()})
    if hasattr(kind, "model_fields"):
        return kind.model_validate(data, strict=False)
    with suppress(ValueError):
        # An enum's own error quotes the value, which may be confidential.
        if isinstance(kind, EnumType):
            return kind(data)
    raise TypeError(f"this {type(data).__name__} is not a valid {kind.__name__}.")


def without_values(error: Exception) -> str:
    """Return a validation error's message without the argument values that pydantic quotes."""
    if not hasattr(error, "errors"):
        return str(error)
    details = error.errors(include_url=False, include_context=False, include_input=False)
    return "; ".join(f"{'.'.join(map(str, one['loc']))}: {one['msg']}" for one in details)
