"""Generate classes, and values for them, from a seed."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass, field, make_dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum, Flag, IntEnum, StrEnum
from functools import cached_property, partial
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, Literal, Union
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
from django.db.models import TextChoices

SECRET = "canary"

Size = Enum("Size", {"SMALL": "small", "LARGE": "large"})
Tone = StrEnum("Tone", "WARM COLD")
Level = IntEnum("Level", "LOW HIGH")
Access = Flag("Access", "READ WRITE")
Plan = TextChoices("Plan", "FREE PAID")

#: Values that can be dict keys. Some texts look like an enum's value, a number or one of our tags.
KEYS = {
    str: ["", "small", "7", "$typed", "@class", "Chloë", SECRET],
    int: [0, 1, -5, 2**70],
    date: [date(2024, 2, 29), date.min],
    UUID: [UUID(int=1), UUID(int=2)],
    Size: list(Size),
    Tone: list(Tone),
    Level: list(Level),
}
SCALARS = KEYS | {
    bool: [False, True],
    float: [0.5, -0.0, 1e16, 1.0],
    Decimal: [Decimal("10.00"), Decimal(10)],
    datetime: [datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))],
    timedelta: [timedelta(days=-1, microseconds=1)],
    Plan: list(Plan),
    Access: [Access(0), Access.READ | Access.WRITE],
    Literal[Size.LARGE, "other"]: [Size.LARGE, "other"],
    type(None): [None],
}


@dataclass
class Shape:
    annotation: Any
    make: Callable[[], Any]


class Shapes:
    """Classes share a few field names, so that the members of a union are easy to confuse."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.numbers = count(1)

    def one_of(self, annotation, values):
        return Shape(annotation, lambda: self.random.choice(values))

    def scalar(self, table):
        return self.one_of(*self.random.choice(list(table.items())))

    def any(self, depth):
        if depth == 0 or self.random.random() < 0.25:
            return self.scalar(SCALARS)
        return self.random.choice([self.object, self.container, self.union])(depth - 1)

    def object(self, depth, **more):
        names = self.random.sample(["first", "second", "third"], self.random.randint(1, 3))
        shapes = {name: self.any(depth) for name in names} | more
        return self.random.choice([self.dataclass, self.model])(shapes)

    def union(self, depth):
        members = [self.any(depth), self.any(depth)]
        if self.random.random() < 0.3:
            shapes = {"first": members[0]}
            members = [self.dataclass(shapes), self.dataclass(shapes)]
        annotation = Union[members[0].annotation, members[1].annotation]  # noqa: UP007
        return Shape(annotation, lambda: self.random.choice(members).make())

    def container(self, depth):
        item = self.any(depth)
        key = self.scalar(KEYS)
        frozen = self.dataclass({"first": key}, is_frozen=True)

        def some(shape):
            return [shape.make() for _ in range(self.random.randint(0, 3))]

        def mapping():
            return {name: item.make() for name in some(key)}

        choices = [
            Shape(list[item.annotation], lambda: some(item)),
            Shape(tuple[item.annotation, ...], lambda: tuple(some(item))),
            Shape(tuple[key.annotation, item.annotation], lambda: (key.make(), item.make())),
            Shape(dict[key.annotation, item.annotation], mapping),
            Shape(set[key.annotation], lambda: set(some(key))),
            Shape(frozenset[frozen.annotation], lambda: frozenset(some(frozen))),
        ]
        return self.random.choice(choices)

    def dataclass(self, shapes, *, is_frozen=False):
        trait = self.random.choice(["none", "slots", "generated", "attribute", "cache", "blank"])
        if trait == "blank":
            shapes = shapes | {"plan": self.one_of(Plan, ["", Plan.FREE])}
        declared = [(name, shape.annotation) for name, shape in shapes.items()]
        namespace = {}
        if trait in {"generated", "slots"}:
            generate = partial(next, self.numbers)
            is_compared = self.random.random() < 0.5
            key = field(init=False, compare=is_compared, default_factory=generate)
            declared.append(("key", int, key))
        if trait == "attribute":
            namespace["__post_init__"] = lambda made: vars(made).update(log=[next(self.numbers)])
        if trait == "cache":
            namespace["cache"] = cached_property(lambda made: object())
        kind = make_dataclass(
            f"Data{next(self.numbers)}",
            declared,
            namespace=namespace,
            frozen=is_frozen,
            slots=trait == "slots",
        )
        return Shape(kind, partial(self.instance, kind, shapes))

    def model(self, shapes):
        annotations = {name: shape.annotation for name, shape in shapes.items()}
        name = next(iter(shapes))
        inputs = dict(shapes)
        generate = partial(next, self.numbers)
        traits = {
            "none": {},
            "alias": {name: pydantic.Field(alias="Alias")},
            "choices": {
                name: pydantic.Field(validation_alias=pydantic.AliasChoices("x", "Alias"))
            },
            "private": {"_key": pydantic.PrivateAttr(default_factory=generate)},
            "cache": {"cache": cached_property(lambda made: object())},
            "extra": {"model_config": {"extra": "allow"}},
            "generated": {"more": pydantic.Field(default_factory=generate)},
            "default": {"more": 19},
            "doubled": {"double": pydantic.field_validator("more")(lambda number: number * 2)},
            "json": {},
            "path": {},
        }
        given = {
            "extra": self.one_of(Any, [1, SECRET]),
            "doubled": self.one_of(int, [0, 3]),
            "json": self.one_of(pydantic.Json[Any], [json.dumps([1]), json.dumps("1")]),
            "path": self.one_of(Path, [Path("a/b")]),
        }
        trait = self.random.choice(list(traits))
        if trait == "extra" and not all(kind in SCALARS for kind in annotations.values()):
            # pydantic would apply it to nested dataclasses, and then reject init=False.
            trait = "none"
        if trait in {"alias", "choices"}:
            inputs["Alias"] = inputs.pop(name)
        if trait in given:
            inputs["more"] = given[trait]
        if trait in {"generated", "default", "doubled", "json", "path"}:
            annotations["more"] = given[trait].annotation if trait in given else int
        namespace = {"__annotations__": annotations, "__module__": __name__, **traits[trait]}
        kind = type(f"Model{next(self.numbers)}", (pydantic.BaseModel,), namespace)
        return Shape(kind, partial(self.instance, kind, inputs))

    def instance(self, kind, shapes):
        made = kind(**{name: shape.make() for name, shape in shapes.items()})
        getattr(made, "cache", None)
        return made
