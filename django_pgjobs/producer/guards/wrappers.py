"""Detect a decorator above ``@job``, which workers skip: they call the undecorated function."""

from __future__ import annotations

import gc
import sys
from inspect import getattr_static
from types import FunctionType, MethodType, ModuleType
from typing import Any, Final

from ...definitions.definition import JobDefinition

#: How many references may lie between a wrapper and the job. A decorator adds two or three.
_DEPTH: Final = 8

#: How many objects are examined at each depth.
_WIDTH: Final = 200


def is_wrapped(definition: JobDefinition) -> bool:
    """Return whether the name of a job's function is bound to a wrapper around the job."""
    # The app registry is not ready when the checks import this module.
    from ..jobs import JobRequest  # noqa: PLC0415

    named_object: Any = sys.modules.get(definition.function.__module__)
    for name in definition.function.__qualname__.split("."):
        named_object = getattr_static(named_object, name, None)
    if type(named_object) is staticmethod:
        named_object = named_object.__func__
    if type(named_object) is MethodType:
        # A bound method, such as the job's enqueue, is not a wrapper.
        return False
    # Not isinstance(), because a proxy poses as the job.
    if (
        issubclass(type(named_object), JobRequest)
        or named_object is definition.function
        or not callable(named_object)
    ):
        return False
    # Search breadth first through what the callable refers to, such as its closure, for the job.
    reached: list[Any] = [named_object]
    for _ in range(_DEPTH):
        reached = [part for value in reached for part in _referenced_objects(value)][:_WIDTH]
        if any(
            issubclass(type(value), JobRequest) and value.definition is definition
            for value in reached
        ):
            return True
    return False


def _referenced_objects(value: Any) -> list[Any]:
    """Return the objects that ``value`` refers to, without running its code."""
    if type(value) is FunctionType:
        # Not its globals, through which any function of the module reaches the job.
        return [vars(value).get("__wrapped__"), *(value.__closure__ or ())]
    return [] if issubclass(type(value), type | ModuleType) else gc.get_referents(value)
