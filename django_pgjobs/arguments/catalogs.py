"""Find the classes that a type annotation leads to, and which of their fields can't be stored.

An annotation *leads to* the classes that it names, to those in the annotations of their fields,
and so on. Its *catalog* lists them all. A worker builds an argument only from the classes in its
catalog, so stored data can't make it import anything.

Here, a *model* is a pydantic model, an *object* is an instance of a model, a dataclass or an enum,
and ``kind`` is a class.
"""

from __future__ import annotations

import collections.abc
import inspect
import sys
import typing
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, fields, is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, EnumType
from functools import lru_cache
from types import GenericAlias, NoneType, SimpleNamespace, UnionType
from typing import Annotated, Any, Final, Literal, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from django.db.models import Model

from .attributes import COLLECTIONS, field_names, has_fields, is_model

SCALARS: Final = (NoneType, bool, str, int, float, datetime, date, time, timedelta, Decimal, UUID)
_PLAIN: Final = (*SCALARS, *COLLECTIONS, dict)

#: The names that linters tend to move under TYPE_CHECKING, and that we can supply instead.
_FALLBACK_NAMES: Final = (
    vars(typing) | vars(collections.abc) | {kind.__name__: kind for kind in SCALARS}
)


class _Unresolved:
    """Stands for an annotation that can't be evaluated."""


@dataclass
class Catalog:
    """What an annotation leads to. Stored data can name no other class."""

    #: The classes, by module and qualified name.
    classes: dict[str, Any] = field(default_factory=dict)
    #: The declared names and aliases of fields, which an error may quote.
    names: set[str] = field(default_factory=set)
    # A message for each field that can't be stored.
    problems: list[str] = field(default_factory=list)
    # Whether any of the classes is a model, a dataclass or an enum.
    has_objects: bool = False
    # False if an annotation could not be evaluated.
    is_complete: bool = True


def qualified_name(kind: Any) -> str:
    return f"{kind.__module__}:{kind.__qualname__}"


def classes_in(annotation: Any) -> list[Any]:
    """Return the models, dataclasses and enums that an annotation names."""
    kind = get_origin(annotation) or annotation
    if isinstance(kind, EnumType) or is_dataclass(kind) or is_model(kind):
        return [kind]
    return [named_class for part in get_args(annotation) for named_class in classes_in(part)]


def underlying_type(annotation: Any) -> Any:
    """Return the type behind Annotated, a NewType or the alias of a type statement."""
    if get_origin(annotation) in (Annotated, Final, typing.Required, typing.NotRequired):
        return underlying_type(get_args(annotation)[0])
    if isinstance(annotation, type):
        return annotation
    if hasattr(annotation, "__supertype__"):
        return underlying_type(annotation.__supertype__)
    # By name, because typing_extensions has its own class.
    if type(get_origin(annotation) or annotation).__name__ == "TypeAliasType":
        return underlying_type(_expand_alias(annotation))
    return annotation


def _expand_alias(alias: Any) -> Any:
    """Return the value of a type statement, with the classes that are given as its arguments."""
    arguments = get_args(alias)
    try:
        value = alias.__value__
    except Exception:
        # It is evaluated only now, and may use a name that is imported for type checking.
        return GenericAlias(_Unresolved, arguments)
    if classes_in(alias):
        substitutions = dict(zip(alias.__type_params__, arguments, strict=False))
        with suppress(AttributeError, TypeError):
            if isinstance(value, typing.TypeVar):
                return substitutions.get(value, value)
            filled = (substitutions.get(variable, variable) for variable in value.__parameters__)
            return value[tuple(filled)]
    return value


def is_union(annotation: Any) -> bool:
    return get_origin(annotation) in (Union, UnionType)


def is_typed_dict(kind: Any) -> bool:
    return hasattr(kind, "__required_keys__")


def field_annotations(kind: Any) -> dict[str, Any]:
    """Return the annotations of a class's fields. A bad one doesn't spoil the others."""
    if is_model(kind):
        if not kind.__pydantic_complete__:
            kind.model_rebuild(raise_errors=False)
        return {name: info.annotation for name, info in kind.model_fields.items()}
    with suppress(Exception):
        return get_type_hints(kind)
    # Evaluate each annotation separately, and mark those that fail as _Unresolved.
    hints = {}
    for base in reversed(kind.__mro__):
        module = getattr(sys.modules.get(base.__module__), "__dict__", {})
        names = _FALLBACK_NAMES | dict(vars(base)) | module | {base.__name__: base}
        for name, annotation in _own_annotations(base).items():
            hints[name] = _Unresolved
            with suppress(Exception):
                hints |= get_type_hints(SimpleNamespace(__annotations__={name: annotation}), names)
    return hints


def _own_annotations(kind: type) -> dict[str, Any]:
    if sys.version_info >= (3, 14):
        from annotationlib import Format, get_annotations  # noqa: PLC0415

        return get_annotations(kind, format=Format.FORWARDREF)
    return inspect.get_annotations(kind)


def field_aliases(info: Any) -> list[str]:
    """Return the keys, other than its name, that a model's field is read from."""
    # An alias may be a string, an AliasChoices with ``choices``, or an AliasPath with a ``path``.
    choices = getattr(info.validation_alias, "choices", [info.validation_alias])
    return [getattr(choice, "path", [choice])[0] for choice in choices if choice]


def get_catalog(annotation: Any) -> Catalog:
    """Return an annotation's catalog. It is read again each time while it is incomplete."""
    roots = tuple(_types_in(annotation))
    catalog = _cached_catalog(roots)
    # A module that was still being imported may have defined the missing name since.
    return catalog if catalog.is_complete else _read_catalog(roots)


def _read_catalog(roots: tuple[Any, ...]) -> Catalog:
    """Collect the classes ``roots``, and all classes that their fields lead to."""
    catalog = Catalog()
    unvisited = list(roots)
    seen = set()
    while unvisited:
        if (kind := unvisited.pop()) in seen:
            continue
        seen.add(kind)
        catalog.classes[qualified_name(kind)] = kind
        catalog.has_objects |= has_fields(kind) or isinstance(kind, EnumType)
        if not (has_fields(kind) or is_typed_dict(kind)):
            continue
        hints = field_annotations(kind)
        names = field_names(kind) if has_fields(kind) else hints
        for name in names:
            types = list(_types_in(hints.get(name)))
            unvisited += types
            catalog.names.add(name)
            if is_model(kind):
                catalog.names.update(field_aliases(kind.model_fields[name]))
            catalog.problems += _field_problems(kind, name, types)
    catalog.is_complete = _Unresolved not in seen
    return catalog


_cached_catalog: Final = lru_cache(1024)(_read_catalog)


def _parts_in(annotation: Any, enclosing: list[Any]) -> Iterator[Any]:
    """Yield an annotation and all that it is made of, but not the fields of its classes."""
    annotation = underlying_type(annotation)
    # An alias may refer to itself.
    if annotation in enclosing:
        return
    yield annotation
    for part in get_args(annotation):
        yield from _parts_in(part, [*enclosing, annotation])


def _types_in(annotation: Any) -> Iterator[Any]:
    """Yield the classes in an annotation. An enum member in a Literal stands for its class."""
    for part in _parts_in(annotation, []):
        kind = get_origin(part) or part
        if isinstance(kind, Enum):
            yield type(kind)
        elif isinstance(kind, type) and not is_union(part):
            yield kind


def has_union_with_objects(annotation: Any) -> bool:
    """Return whether an annotation leads to a union of an object and anything but None."""
    annotations = [annotation]
    for kind in get_catalog(annotation).classes.values():
        if has_fields(kind) or is_typed_dict(kind):
            annotations += field_annotations(kind).values()
    return any(_is_union_with_object(part) for root in annotations for part in _parts_in(root, []))


def _is_union_with_object(annotation: Any) -> bool:
    """Return whether this is a union of a model or a dataclass and anything but None."""
    members = [part for part in get_args(annotation) if part is not NoneType]
    if not is_union(annotation) or len(members) == 1:
        return False
    return any(map(has_fields, get_catalog(annotation).classes.values()))


def _field_problems(owner: Any, name: str, types: list[Any]) -> Iterator[str]:
    """Yield a message for each of ``types`` that can't be stored in a field of ``owner``."""
    if is_dataclass(owner):
        constructor_names = {field.name for field in fields(owner) if field.init}
        if name not in constructor_names:
            # The constructor may compute this field, so it needn't be stored.
            return
    label = f"the field {owner.__name__}.{name}"
    for kind in types:
        if kind is _Unresolved:
            yield f"the annotation of {label} is not imported at run time"
        elif not _can_store(kind, owner, name):
            yield f"{label} can hold a {kind.__name__}, which cannot be stored"


def _can_store(kind: Any, owner: Any, name: str) -> bool:
    """Return whether an instance of ``kind`` can be stored in the field ``name`` of ``owner``."""
    if kind is Any or has_fields(kind) or isinstance(kind, EnumType) or is_typed_dict(kind):
        return True
    # A protocol says nothing about the class, and doesn't support issubclass().
    if getattr(kind, "_is_protocol", False):
        return True
    # It is a plain type, or a base class of one, such as Sequence.
    if any(issubclass(plain, kind) for plain in _PLAIN):
        return True
    # Any other class needs pydantic to convert it, which a dataclass doesn't use. Secrets,
    # functions and classes are never stored.
    if is_dataclass(owner) or hasattr(kind, "get_secret_value") or kind in (Callable, type):
        return False
    # Without arbitrary_types_allowed, assume that pydantic handles all but a Django model.
    if not is_model(owner) or not owner.model_config.get("arbitrary_types_allowed"):
        return not issubclass(kind, Model)
    # An arbitrary class needs a validator, which may read it from text, or pydantic's own support.
    info = owner.model_fields[name]
    validators = owner.__pydantic_decorators__.field_validators.values()
    is_validated = any(name in validator.info.fields for validator in validators)
    origins = [get_origin(part) for part in get_args(info.annotation)]
    is_annotated = bool(info.metadata) or Annotated in origins
    return is_validated or is_annotated or get_type_adapter(kind) is not None


@lru_cache(256)
def get_type_adapter(kind: Any) -> Any:
    """Return pydantic's TypeAdapter for a class, or None if it has none or isn't installed."""
    with suppress(Exception):
        from pydantic import TypeAdapter  # noqa: PLC0415

        return TypeAdapter(kind)
    return None


def is_data_in_place_of_object(value: Any, annotation: Any) -> bool:
    """Return whether a value has plain data where its annotation allows only an object."""
    needs_object = value is not None and get_catalog(annotation).has_objects
    return needs_object and not has_type(value, annotation)


def has_type(value: Any, annotation: Any) -> bool:  # noqa: PLR0911
    """Like ``isinstance``, for an annotation. The fields of objects aren't checked."""
    annotation = underlying_type(annotation)
    kind = get_origin(annotation) or annotation
    parts = get_args(annotation)
    if is_union(annotation):
        return any(has_type(value, part) for part in parts)
    if kind is Literal:
        return any(type(value) is type(part) and value == part for part in parts)
    if kind is Any or not isinstance(kind, type) or getattr(kind, "_is_protocol", False):
        return True
    if is_typed_dict(kind):
        hints = field_annotations(kind)
        return type(value) is dict and all(has_type(value[key], hints.get(key)) for key in value)
    accepted: Any = float | int if kind is float else kind
    if not isinstance(value, accepted):
        return False
    if parts and isinstance(value, dict):
        return all(has_type(key, parts[0]) and has_type(value[key], parts[-1]) for key in value)
    return type(value) not in COLLECTIONS or all(map(has_type, value, item_types(annotation)))


def item_types(annotation: Any) -> Iterator[Any]:
    """Yield the annotation of each item of a collection, without end, for use with ``map``.

    ``list[int]`` gives int, int, …, and ``tuple[int, str]`` gives int, str, int, str, ….
    """
    annotations = [part for part in get_args(annotation) if part is not ...]
    while True:
        yield from annotations or [Any]
