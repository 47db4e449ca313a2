"""Generate valid instances of pydantic models, which may be recursive."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, date, datetime
from enum import EnumType
from types import UnionType
from typing import Annotated, Literal, Union, get_args, get_origin

import pydantic

MAX_DEPTH = 3
SAMPLES = {
    str: ["", "7", "Chloë", "$ref", "2027-01-01"],
    int: [0, 1, 2**40],
    float: [0.5, 2.0, 1e20],
    bool: [False, True],
    date: [date(2024, 2, 29)],
    datetime: [datetime(2027, 1, 1, 12, tzinfo=UTC)],
    type(None): [None],
}
ANYTHING = [None, 1, 1.0, "text", [1, "a"], {"zebra": {"$ref": None}, "a": []}]


def make_instance(model, random, depth=0):
    model.model_rebuild()
    # A field may have constraints that its annotation doesn't show.
    for _ in range(50):
        data = {
            field.alias or name: make_value(field.annotation, random, depth + 1)
            for name, field in model.model_fields.items()
            if field.is_required() or (depth < MAX_DEPTH and random.random() < 0.6 / (depth + 1))
        }
        if model.model_config.get("extra") == "allow" and random.random() < 0.2:
            data["x-extension"] = random.choice(ANYTHING)
        with suppress(pydantic.ValidationError):
            return model.model_validate(data)
    raise LookupError(f"Found no valid data for {model}.")


def make_value(annotation, random, depth):
    kind = get_origin(annotation) or annotation
    parts = get_args(annotation)
    size = random.randint(0, 2) if depth <= MAX_DEPTH else 0
    if kind in (Annotated, Union, UnionType):
        return make_value(parts[0] if kind is Annotated else random.choice(parts), random, depth)
    if kind is Literal or isinstance(kind, EnumType):
        return random.choice(parts or list(kind))
    if kind is list:
        return [make_value(parts[0], random, depth) for _ in range(size)]
    if kind is dict:
        keys = [make_value(parts[0], random, depth) for _ in range(size)]
        return {key: make_value(parts[1], random, depth) for key in keys}
    if hasattr(kind, "model_fields"):
        return make_instance(kind, random, depth)
    return random.choice(SAMPLES.get(kind, ANYTHING))
