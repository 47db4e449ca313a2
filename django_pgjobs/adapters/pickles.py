"""Class decorators that let one release load another's pickles, as from a cache in a deploy.

They go above ``@dataclass``, which overwrites a class's own ``__setstate__`` before Python 3.11.4.
The pickles name nothing in this module, so that it is free to change.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import MISSING, Field, fields
from typing import Any, TypeVar

C = TypeVar("C", bound=type[Any])


def _default_value(field: Field[Any]) -> Any:
    factory = field.default_factory
    return field.default if factory is MISSING else factory()


def unpickled_with_defaults(cls: C) -> C:
    """Give the fields that a pickle lacks their defaults, and ignore those that the class lacks.

    For dataclasses with slots. A frozen one is pickled by position, so its new fields go last.
    """

    def restore(self: Any, state: list[Any] | tuple[Any, dict[str, Any]]) -> None:
        names = [field.name for field in fields(self)]
        # A frozen dataclass has a list of values. Any other has its __dict__, and then its slots.
        values = dict(zip(names, state, strict=False)) if isinstance(state, list) else state[1]
        for field in fields(self):
            object.__setattr__(self, field.name, values.get(field.name, _default_value(field)))
        if isinstance(state, tuple) and state[0]:
            # The attributes of a subclass without slots.
            vars(self).update(state[0])

    cls.__setstate__ = restore
    return cls


def pickled_with(attribute: str) -> Callable[[C], C]:
    """Pickle a frozen dataclass by position, followed by an attribute that is not a field.

    A release without the attribute ignores it. What a pickle lacks keeps the class's default.
    """

    def pickled_names(instance: Any) -> list[str]:
        return [*(field.name for field in fields(instance)), attribute]

    def save(self: Any) -> list[Any]:
        return [getattr(self, name) for name in pickled_names(self)]

    def restore(self: Any, state: list[Any]) -> None:
        for name, value in zip(pickled_names(self), state, strict=False):
            object.__setattr__(self, name, value)

    def decorate(cls: C) -> C:
        cls.__getstate__ = save  # type: ignore[assignment]
        cls.__setstate__ = restore
        return cls

    return decorate


def pickled_without_defaults(cls: C) -> C:
    """Pickle a dataclass as a call with the fields that were set, so that new ones are left out.

    For mutable dataclasses with slots, which refuse a pickle that names an unknown field.
    """

    def reduce(self: Any, protocol: int) -> str | tuple[Any, ...]:
        if type(self) is not cls:
            return object.__reduce_ex__(self, protocol)
        required = []
        changed = {}
        for field in fields(self):
            value = getattr(self, field.name)
            default = _default_value(field)
            if default is MISSING:
                required.append(value)
            if value != default:
                changed[field.name] = value
        # The state is a pair of the __dict__, which this class lacks, and the slots to set.
        return type(self), tuple(required), (None, changed)

    cls.__reduce_ex__ = reduce  # type: ignore[assignment]
    return cls
