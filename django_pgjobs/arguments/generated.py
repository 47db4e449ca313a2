"""Detect a generated field, such as ``key: UUID = Field(default_factory=uuid4)``, that misbehaves.

An ordinary enqueue stores the generated value, so each job has its own, and all its attempts see
the same one. That fails in two cases:

- A schedule stores its arguments once, so all its runs would share the value: ``check_scheduled``.
- If the stored data lacks the field, as after ``upcast``, each attempt would generate a new value:
  ``check_attempt``.

Both raise InvalidPayload.

A *factory* is a field's ``default_factory``, and a *model* is a pydantic model. The *receiver* is
the handler, or its schema if it has one. ``Typed`` wraps the stored data of an object.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from datetime import date, time
from itertools import chain, repeat
from typing import Any, Final
from uuid import UUID

from ..exceptions import InvalidPayload
from .attributes import (
    COLLECTIONS,
    find_difference_path,
    has_fields,
    is_model,
    is_root_model,
    read_attributes,
    to_data,
)
from .builders import by_name_option, input_fields
from .catalogs import SCALARS, field_aliases, get_catalog, is_data_in_place_of_object
from .codec import Typed, untagged
from .inputs import Arguments, Receiver
from .objects import invalid_argument, rebuild, tag_edited_data
from .signatures import parameter_annotation

#: As factories, these always give the same empty value.
_CONSTANT_FACTORIES: Final = (dict, *COLLECTIONS, *SCALARS)

_SCHEDULE_PROBLEM: Final = (
    "leaves {field} to be generated, which a schedule can't do once for each run. Use context.uid "
    "or context.slot in the handler, or give the field an explicit value. For a dataclass, pass "
    "that value in a dict, in place of the object."
)
_ATTEMPT_PROBLEM: Final = (
    "has no stored value for {field}, so each attempt would generate its own. Use context.uid or "
    "context.slot in the handler, or supply a stable value in upcast or the schedule."
)


def check_scheduled(receiver: Receiver, arguments: Arguments) -> None:
    """Refuse the generated values in a schedule's arguments as they were given."""
    if isinstance(receiver, type) and (field := _find_in_schema(receiver, arguments)):
        raise invalid_argument("schema", _SCHEDULE_PROBLEM.format(field=field))
    elif not is_model(receiver):
        for name, passed in arguments.items():
            if field := _find_in_argument(receiver, name, passed):
                raise invalid_argument(name, _SCHEDULE_PROBLEM.format(field=field))


def check_attempt(
    receiver: Receiver,
    arguments: Arguments,
    built: Arguments,
    build_again: Callable[[], Arguments],
    *,
    is_converted: bool,
) -> None:
    """Refuse the ``built`` objects that would differ in the job's next attempt.

    ``is_converted`` means that the arguments come from a schedule or ``upcast``, not an enqueue.
    """
    # First find the arguments that may have generated values.
    suspects = []
    for name, value in arguments.items():
        annotation = parameter_annotation(receiver, name)
        field = None
        if isinstance(value, Typed) and _has_factories(annotation):
            field = next(_find_generated_fields(built[name], value, set()), None)
        if field or (is_converted and get_catalog(annotation).has_objects):
            suspects.append(name)
    # Refuse a waiting job only if two builds differ, because a factory may just read a setting.
    copies = build_again() if suspects else {}
    for name in suspects:
        if changed_path := find_difference_path(built[name], copies.get(name)):
            raise invalid_argument(name, _ATTEMPT_PROBLEM.format(field=name + changed_path))


def _find_in_schema(schema: Any, arguments: Arguments) -> str | None:
    """Return the first field that a job's schema generates for these arguments, if any."""
    if not _has_factories(schema):
        return None
    # Binding the arguments reports what is invalid.
    with suppress(Exception):
        data = {name: deepcopy(untagged(value)) for name, value in arguments.items()}
        if is_model(schema):
            instance = schema.model_validate(data, **by_name_option(schema))
        else:
            instance = schema(**data)
        return next(_find_generated_fields(instance, arguments, set()), None)
    return None


def _find_in_argument(receiver: Receiver, name: str, passed: Any) -> str | None:
    """Return the first generated field in one of a schedule's arguments, if any."""
    annotation = parameter_annotation(receiver, name)
    if not get_catalog(annotation).has_objects:
        return None
    if field := next(_find_generated_fields(passed, passed, set()), None):
        return field
    # Storing the argument reports what is invalid.
    with suppress(InvalidPayload, RecursionError):
        data = to_data(untagged(passed))
        if data == passed and not is_data_in_place_of_object(passed, annotation):
            # The annotation allows plain data, so nothing is built.
            return None
        # Build the object twice, as two runs would. Whatever differs was generated.
        typed = tag_edited_data(data)
        first = rebuild(receiver, name, deepcopy(typed))
        if changed_path := find_difference_path(first, rebuild(receiver, name, deepcopy(typed))):
            return name + changed_path
        return next(_find_generated_fields(first, passed, set()), None)
    return None


def _find_generated_fields(value: Any, passed: Any, seen: set[int]) -> Iterator[str]:
    """Yield the fields in ``value`` that a factory has generated, such as "Payment.key".

    ``value`` is what was built, and ``passed`` is what it was built from. The two are walked in
    parallel, and a field was generated if ``passed`` lacks it.
    """
    passed = untagged(passed)
    if has_fields(type(passed)):
        value = passed
    if not _is_container(value) or id(value) in seen:
        return
    seen.add(id(value))
    if is_root_model(type(value)):
        yield from _find_generated_fields(value.root, None if passed is value else passed, seen)
    elif has_fields(type(value)):
        yield from _find_in_object(value, passed if isinstance(passed, Mapping) else {}, seen)
    else:
        sources = chain(_elements(passed), repeat(None))
        for element, source in zip(_elements(value), sources, strict=False):
            yield from _find_generated_fields(element, source, seen)


def _find_in_object(instance: Any, passed: Arguments, seen: set[int]) -> Iterator[str]:
    """Like ``_find_generated_fields``, for one object and the dict that it was built from."""
    kind = type(instance)
    state = read_attributes(instance)
    for name, info in input_fields(kind).items():
        keys = [name, *field_aliases(info)] if is_model(kind) else [name]
        sources = [passed[key] for key in keys if key in passed]
        # A dataclass doesn't remember which of its fields were passed.
        is_explicit = sources or (is_model(kind) and name in instance.model_fields_set)
        if not is_explicit and _has_factory(info) and _may_vary(state.get(name)):
            yield f"{kind.__name__}.{name}"
        yield from _find_generated_fields(state.get(name), next(iter(sources), None), seen)


def _may_vary(default: Any) -> bool:
    """Guess from a factory's value whether its next call may return another one.

    A constant needs a factory only if it is mutable, so any value but a container may vary.
    """
    if not _is_container(default):
        return True
    return any(isinstance(element, date | time | UUID) for element in _elements(default))


def _is_container(value: Any) -> bool:
    return isinstance(value, (dict, *COLLECTIONS)) or has_fields(type(value))


def _elements(value: Any) -> list[Any]:
    if isinstance(value, dict):
        return list(value.values())
    return list(value) if isinstance(value, COLLECTIONS) else []


def _has_factory(info: Any) -> bool:
    # In pydantic's dataclasses, the default may be a Field().
    factory = getattr(info.default, "default_factory", info.default_factory)
    return callable(factory) and factory not in _CONSTANT_FACTORIES


def _has_factories(annotation: Any) -> bool:
    kinds = filter(has_fields, get_catalog(annotation).classes.values())
    return any(_has_factory(info) for kind in kinds for info in input_fields(kind).values())
