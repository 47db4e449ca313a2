"""Construct pydantic models, dataclasses and enum members from their data, by an annotation.

A job stores only an object's data: a dict of its fields, or an enum member's value. That doesn't
name a class, so the handler's annotation decides what to build. For a union, it is the first
alternative that fits. Here, a model is always a pydantic model, and ``kind`` is a class.

``Builder`` is the default. If it can't build an object, the enqueue stores a note with the data
that tells the worker to use ``LenientBuilder``.

The same code builds a job's result. A result is kept for long, so its classes may have changed
since it was stored. For a result, a builder therefore gets ``former``, which knows the fields that
they used to have, so that the data of a removed field can be ignored. It is None for arguments.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from contextlib import suppress
from dataclasses import fields, is_dataclass
from enum import Enum, EnumType
from functools import cache
from typing import Any, Literal, get_args, get_origin, get_type_hints

from .attributes import (
    COLLECTIONS,
    Unhashables,
    constructor_inputs,
    is_model,
    is_root_model,
    stored_name,
    to_data,
)
from .catalogs import (
    classes_in,
    field_aliases,
    field_annotations,
    get_catalog,
    has_type,
    is_typed_dict,
    is_union,
    item_types,
    underlying_type,
)
from .former_fields import FormerFields
from .signatures import read_signature


class Misfit(TypeError):
    """Data doesn't fit its class. The message quotes no data, not even a key."""

    # Attempts store this path, and group their errors by it. See utils/stored_paths.py.
    __module__ = "django_pgjobs.definitions.arguments.builders"


class Builder:
    """Builds one argument or result by the default rules.

    These rules are part of the stored format. If they accepted more, the data of a waiting job
    could fit an earlier alternative of its union, and arrive as another class. Extend
    LenientBuilder instead.
    """

    def __init__(self, *, former: FormerFields | None = None) -> None:
        self._former = former
        self._get_hints: Callable[[Any], dict[str, Any]] = cache(get_type_hints)
        # The instance and the error (one is None) of each dataclass that was tried, by its data's
        # id and its class.
        self._outcomes: dict[tuple[int, Any], Any] = {}

    def build(self, data: Any, annotation: Any) -> Any:
        """Return the annotated object for ``data``. Raise TypeError or ValueError if none fits."""
        # There is nothing to build unless the annotation names a model, a dataclass or an enum.
        if data is None or not classes_in(annotation):
            return data
        if is_union(annotation):
            return self._build_first_fitting(data, list(filter(classes_in, get_args(annotation))))
        return self._build_as(data, annotation)

    def _build_first_fitting(self, data: Any, alternatives: list[Any]) -> Any:
        """Build the first alternative of a union that fits, or raise the last one's error."""
        if self._former is not None:
            return self._build_first_fitting_for_result(data, alternatives, self._former)
        for alternative in alternatives[:-1]:
            with suppress(TypeError, ValueError):
                return self.build(data, alternative)
        return self.build(data, alternatives[-1])

    def _build_first_fitting_for_result(
        self, data: Any, alternatives: list[Any], former: FormerFields
    ) -> Any:
        """Build the first alternative that fits, or raise the error of the most similar one."""
        failures: list[tuple[Any, Exception]] = []
        # After a change to the code, the data may also fit an alternative that it didn't come
        # from. So if we know that the result had no instance of a class, try that class last.
        likely_first = sorted(
            alternatives, key=lambda kind: former.is_ruled_out(underlying_type(kind))
        )
        for alternative in likely_first:
            try:
                return self.build(data, alternative)
            except (TypeError, ValueError) as error:
                failures.append((underlying_type(alternative), error))
        _alternative, closest_error = max(
            failures, key=lambda failure: former.similarity(failure[0], data)
        )
        raise closest_error

    def _build_as(self, data: Any, annotation: Any) -> Any:
        """Build ``data`` as an annotation that is not a union."""
        kind = get_origin(annotation) or annotation
        parts = get_args(annotation)
        if is_dataclass(kind) and isinstance(data, dict):
            return self._build_dataclass_cached(data, kind)
        if is_model(kind):
            return self._build_model(data, kind)
        if isinstance(kind, EnumType):
            with suppress(ValueError):
                return kind(data)
        elif isinstance(data, dict):
            # The annotation is like dict[K, V], so its parts are the types of keys and values.
            return {self.build(key, parts[0]): self.build(data[key], parts[1]) for key in data}
        elif type(data) in COLLECTIONS and not is_dataclass(kind):
            return type(data)(map(self.build, data, item_types(annotation)))
        raise _not_valid(data, kind)

    def _build_dataclass_cached(self, data: dict[str, Any], kind: Any) -> Any:
        """Build a dataclass, and cache the instance or the error.

        Without the cache, nested unions would take exponential time.
        """
        key = (id(data), kind)
        if key not in self._outcomes:
            try:
                self._outcomes[key] = (self._build_dataclass(data, kind), None)
            except (TypeError, ValueError) as error:
                self._outcomes[key] = (None, error)
        instance, failure = self._outcomes[key]
        if failure is not None:
            raise failure
        return instance

    def _build_dataclass(self, data: dict[str, Any], kind: Any) -> Any:
        """Call a dataclass's constructor. A result's removed fields are dropped first."""
        if self._former is not None and (unknown := _unknown_keys(data, kind)):
            supplied = {*data, *_aliases_in(data, kind).values()}
            _reject_unless_removed(kind, data, unknown, supplied, self._former)
            data = {name: data[name] for name in data if name not in unknown}
        hints = self._get_hints(kind)
        inputs = {name: self.build(value, hints.get(name)) for name, value in data.items()}
        try:
            return kind(**inputs)
        except TypeError:
            parameters = read_signature(kind).parameters
            for name, parameter in parameters.items():
                if name not in data and parameter.default is parameter.empty:
                    raise Misfit(f"the field {kind.__name__}.{name} is missing.") from None
            if data.keys() - parameters.keys():
                raise unknown_field(kind) from None
            raise

    def _build_model(self, data: Any, kind: Any) -> Any:
        """Validate a model, and raise Misfit if it has silently ignored a part of the data."""
        model = kind.model_validate(data, strict=False)
        # Convert the model back to data, to see whether every stored key has survived.
        if not _has_kept_data(data, to_data(model)):
            if self._former is None:
                raise unknown_field(kind)
            # A result may have the keys of fields that were removed since.
            _reject_ignored_keys(data, model, self._former)
        return model


class LenientBuilder(Builder):
    """Builds what ``Builder`` can't. It also accepts:

    - the value of a ``Literal``;
    - "" for Django's choices, as from a column with ``blank=True``;
    - a plain value for a union that allows one, such as ``Address | str``;
    - a field that has an alias, under its own name.

    ``read`` converts a value whose annotation names no model, dataclass or enum, such as the text
    "12.50" for a Decimal.
    """

    def __init__(
        self,
        read: Callable[[Any, Any], Any] = lambda data, annotation: data,
        *,
        former: FormerFields | None = None,
    ) -> None:
        super().__init__(former=former)
        self._get_hints = cache(field_annotations)
        self._read = read

    def build(self, data: Any, annotation: Any) -> Any:  # noqa: PLR0911
        annotation = underlying_type(annotation)
        kind = get_origin(annotation) or annotation
        parts = get_args(annotation)
        if data is None:
            return None
        if kind in COLLECTIONS and type(data) in COLLECTIONS:
            return kind(map(self.build, data, item_types(annotation)))
        if is_typed_dict(kind) and isinstance(data, dict):
            return {key: self.build(data[key], self._get_hints(kind).get(key)) for key in data}
        if is_union(annotation):
            return self._build_union(data, annotation)
        if kind is dict and parts and isinstance(data, dict):
            return self._build_as(data, annotation)
        # The annotation has no model, dataclass or enum at any depth.
        if not get_catalog(annotation).has_objects:
            return self._read(data, annotation)
        return self._build_as(data, annotation)

    def _build_as(self, data: Any, annotation: Any) -> Any:
        kind = get_origin(annotation) or annotation
        if kind is Literal:
            return _find_choice(data, get_args(annotation))
        if data == "" and hasattr(kind, "choices") and isinstance(kind, EnumType):
            # The value of a column with blank=True.
            return _find_choice(data, (*annotation, ""))
        if kind in COLLECTIONS:
            raise _not_valid(data, kind)
        return super()._build_as(data, annotation)

    def _build_union(self, data: Any, annotation: Any) -> Any:
        """Build one of a union's models, dataclasses or enums, or else return a plain value."""
        alternatives = [part for part in get_args(annotation) if part is not type(None)]
        if len(alternatives) == 1:
            return self.build(data, alternatives[0])
        object_types = [
            alternative for alternative in alternatives if get_catalog(alternative).has_objects
        ]
        if not object_types:
            return self._read(data, annotation)
        try:
            return self._build_first_fitting(data, object_types)
        except (TypeError, ValueError):
            # No class fits. Accept the data as it is, or converted to another alternative.
            if has_type(data, annotation):
                return data
            for alternative in alternatives:
                with suppress(TypeError, ValueError):
                    if has_type(value := self._read(data, alternative), alternative):
                        return value
            raise

    def _build_model(self, data: Any, kind: Any) -> Any:
        model = kind.model_validate(data, strict=False, **by_name_option(kind))
        _reject_ignored_keys(data, model, self._former)
        return model


@cache
def by_name_option(model: Any) -> dict[str, bool]:
    """Return the option of pydantic 2.11 that lets a field with an alias be given by its name."""
    is_supported = "by_name" in read_signature(model.model_validate).parameters
    return {"by_name": True} if is_supported else {}


def input_fields(kind: Any) -> dict[str, Any]:
    """Return the declarations of the fields that a class is constructed from, by name."""
    if is_model(kind):
        return dict(kind.model_fields)
    return {field.name: field for field in fields(kind) if field.init}


def unknown_field(kind: Any) -> Misfit:
    """Return the error for data with a key that the class has no field for."""
    # List the valid names instead of the unknown one, which may be private: it could be a key of
    # what used to be a dict.
    names = ", ".join(stored_name(kind, name) for name in input_fields(kind)) or "none"
    return Misfit(f"{kind.__name__} has no field for a part of the data. Valid fields: {names}.")


def _not_valid(data: Any, kind: Any) -> Misfit:
    return Misfit(f"this {type(data).__name__} is not a valid {kind.__name__}.")


def _find_choice(data: Any, choices: tuple[Any, ...]) -> Any:
    """Return the literal or the enum member whose value is ``data``, or raise Misfit."""
    for choice in choices:
        if data == (choice.value if isinstance(choice, Enum) else choice):
            return choice
    raise _not_valid(data, Literal)


def _has_kept_data(stored: Any, rebuilt: Any) -> bool:
    """Return False if a model has ignored stored data, as it would after a field's rename."""
    if isinstance(rebuilt, Unhashables):
        # By the default rules, a set of objects or a dict with objects as keys doesn't fit, so
        # such data belongs to a later alternative of a union.
        return False
    if isinstance(stored, dict) and isinstance(rebuilt, dict):
        has_keys = set(map(str, stored)) <= set(map(str, rebuilt))
        return has_keys and all(
            _has_kept_data(value, rebuilt.get(key)) for key, value in stored.items()
        )
    if isinstance(stored, list | tuple) and isinstance(rebuilt, list | tuple):
        return all(map(_has_kept_data, stored, rebuilt))
    return True


def _unknown_keys(data: dict[str, Any], kind: Any) -> set[str]:
    """Return the keys that a dataclass has no field, parameter or alias for."""
    if not (unknown := data.keys() - input_fields(kind).keys()):
        return unknown
    parameters = read_signature(kind).parameters
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values()):
        return set()
    return unknown - parameters.keys() - _aliases_in(data, kind).keys()


def _aliases_in(data: dict[str, Any], kind: Any) -> dict[str, str]:
    """Map the keys that are aliases in a pydantic dataclass to the names of their fields."""
    declared = getattr(kind, "__pydantic_fields__", {})
    return {key: name for name in declared for key in field_aliases(declared[name]) if key in data}


def _reject_unless_removed(
    kind: Any, data: Any, unknown: set[str], supplied: Container[str], former: FormerFields | None
) -> None:
    """Raise Misfit unless the ``unknown`` keys are fields that a result's class has lost.

    ``supplied`` has the fields that did get a value. Any other field may be the new name of an
    unknown key, whose data must not be dropped.
    """
    unfilled = {stored_name(kind, name) for name in input_fields(kind) if name not in supplied}
    if former is None or not former.ignore_if_removed(kind, data, unknown, unfilled):
        raise unknown_field(kind)


def _reject_ignored_keys(data: Any, built: Any, former: FormerFields | None) -> None:
    """Raise Misfit if ``built`` has ignored a key of its data, other than a removed field.

    Unlike in ``_has_kept_data``, the data may use either a field's name or an alias.
    """
    kind = type(built)
    if is_root_model(kind):
        _reject_ignored_keys(data, built.root, former)
    elif isinstance(data, dict) and (is_model(kind) or is_dataclass(kind)):
        used = _used_inputs(built)
        if unknown := data.keys() - used.keys():
            supplied = used if is_model(kind) else data
            _reject_unless_removed(kind, data, unknown, supplied, former)
        for key in data.keys() - unknown:
            _reject_ignored_keys(data[key], used[key], former)
    elif isinstance(data, dict) and isinstance(built, dict):
        # A TypedDict may reorder its keys, and a dict may convert them.
        keys = built if built.keys() <= data.keys() else data
        _reject_ignored_keys([data[key] for key in keys], list(built.values()), former)
    elif isinstance(data, list | tuple) and isinstance(built, list | tuple):
        for stored_part, built_part in zip(data, built, strict=False):
            _reject_ignored_keys(stored_part, built_part, former)


def _used_inputs(instance: Any) -> dict[str, Any]:
    """Return the values that an object took from its data, under each key they may have had."""
    kind = type(instance)
    if not is_model(kind):
        return constructor_inputs(instance)
    used = dict(instance.model_extra or {})
    for name, info in kind.model_fields.items():
        if name in instance.model_fields_set:
            used |= dict.fromkeys([name, *field_aliases(info)], getattr(instance, name))
    return used
