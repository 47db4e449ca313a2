"""Describe the whole state of a value, independently of the package's own comparison."""

from __future__ import annotations

from dataclasses import fields, is_dataclass
from functools import cached_property

import pydantic


def describe(value):
    """Return nested lists of text, which are equal only for the same types, order and state."""

    def walk(value):
        kind = type(value)
        if isinstance(value, pydantic.BaseModel):
            private = sorted((value.__pydantic_private__ or {}).items())
            parts = [attributes_of(value), value.model_extra, private, value.model_fields_set]
        elif is_dataclass(kind):
            parts = attributes_of(value)
        elif isinstance(value, dict):
            parts = value.items()
        elif isinstance(value, set | frozenset):
            return [kind.__name__, sorted(map(walk, value), key=repr)]
        elif isinstance(value, list | tuple):
            parts = value
        elif getattr(value, "tzinfo", None):
            return [value.isoformat(), getattr(value.tzinfo, "key", None)]
        else:
            return [kind.__name__, repr(value)]
        return [kind.__module__, kind.__qualname__, *map(walk, parts)]

    return walk(value)


def attributes_of(instance):
    if not hasattr(instance, "__dict__"):
        return [(field.name, getattr(instance, field.name)) for field in fields(instance)]
    members = vars(type(instance))
    return [
        (name, item)
        for name, item in sorted(vars(instance).items())
        if not isinstance(members.get(name), cached_property)
    ]
