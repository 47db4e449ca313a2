"""The stored form of a step's exception, from which a replay raises an equivalent one.

A stored name only selects among the exception classes that are already loaded. Nothing is
imported or unpickled, and the class's own constructor is not called.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from inspect import getmembers_static, isbuiltin, ismemberdescriptor
from typing import Any, Final, NoReturn

from ...exceptions import InvalidPayload, StepError
from ..arguments.payloads import decode_value
from ..attempts.errors import message_of
from .values import encode_limited

#: How deep causes and nested groups are recorded.
_MAX_DEPTH: Final = 5


class _Unrecorded:
    """Replaces an object that can't be stored. Using it fails, instead of changing the path."""

    def __init__(self, numbers: dict[str, int]) -> None:
        vars(self).update(numbers)

    def _refuse(self, *_args: object) -> NoReturn:
        raise StepError(
            "This part of a step's exception could not be recorded. Examine it inside the step, "
            "and return or raise plain values."
        )

    __getattr__ = __getitem__ = __iter__ = __bool__ = __eq__ = __hash__ = _refuse


def describe(error: BaseException, depth: int = _MAX_DEPTH) -> dict[str, Any]:
    """Return an exception as JSON data."""
    # Such as OSError.errno, which is not in vars().
    slots = (name for name, _ in getmembers_static(type(error), ismemberdescriptor))
    state = {name: value for name in slots if (value := getattr(error, name, None)) is not None}
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return {
        "classes": [_path(kind) for kind in type(error).__mro__ if kind.__module__ != __name__],
        "message": message_of(error),
        "args": [_pack(value) for value in error.args],
        "attributes": {name: _pack(value) for name, value in (state | vars(error)).items()},
        "members": [describe(member, depth - 1) for member in members],
        "cause": describe(error.__cause__, depth - 1) if error.__cause__ and depth > 0 else None,
    }


def rebuild(stored: dict[str, Any]) -> BaseException:
    """Reverse ``describe``. A class that isn't loaded is replaced by its nearest base."""
    loaded: dict[str, list[type]] = {}
    for one in dict.fromkeys(_subclasses(BaseException)):
        loaded.setdefault(_path(one), []).append(one)
    # A function that defines a class makes several with one name. The handler may catch any.
    kind, *twins = next(loaded[path] for path in stored["classes"] if path in loaded)[::-1]
    try:
        error = _instantiate(kind, stored)
    except TypeError as problem:
        raise StepError(
            f"A step's {_path(kind)} can't be raised again. Catch it inside the step."
        ) from problem
    if twins or message_of(error) != stored["message"]:
        body = {"__str__": lambda _: stored["message"], "__module__": __name__}
        # Some classes of extension modules are final.
        with suppress(TypeError):
            error = _instantiate(type(kind.__name__, (kind, *twins), body), stored)
    return error


def _instantiate(kind: Any, stored: dict[str, Any]) -> BaseException:
    native = kind
    while not isbuiltin(native.__new__):
        native = native.__base__
    try:
        error: BaseException = native.__new__(kind)
    except TypeError:
        error = native.__new__(kind, stored["message"], list(map(rebuild, stored["members"])))
    state = {name: _unpack(value) for name, value in stored["attributes"].items()}
    state["args"] = tuple(map(_unpack, stored["args"]))
    state["__cause__"] = stored["cause"] and rebuild(stored["cause"])
    for name, value in state.items():
        with suppress(AttributeError, TypeError):
            BaseException.__setattr__(error, name, value)
    return error


def _pack(value: Any) -> str | dict[str, int]:
    if type(value) is _Unrecorded:
        return vars(value)
    try:
        return encode_limited(value, "value")
    except InvalidPayload:
        # Enough for response.status_code. The object's text may contain credentials.
        fields = getattr(value, "__dict__", {})
        return {name: item for name, item in fields.items() if isinstance(item, int)}


def _unpack(value: str | dict[str, int]) -> Any:
    return decode_value(value) if isinstance(value, str) else _Unrecorded(value)


def _subclasses(kind: type[BaseException]) -> Iterator[type[BaseException]]:
    yield kind
    for subclass in type.__subclasses__(kind):
        yield from _subclasses(subclass)


def _path(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"
