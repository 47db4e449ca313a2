"""Detect a decorator above ``@job``, which workers skip: they call the undecorated function."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from inspect import getattr_static
from types import FunctionType
from typing import Any, Final

from ...definitions.definition import JobDefinition

_MAX_DECORATORS: Final = 5


def is_wrapped(definition: JobDefinition) -> bool:
    """Return whether the name of a job's function is bound to a wrapper around the job."""
    # The app registry is not ready when the checks import this module.
    from ..jobs import JobRequest  # noqa: PLC0415

    named_object: Any = sys.modules.get(definition.function.__module__)
    for name in definition.function.__qualname__.split("."):
        named_object = getattr_static(named_object, name, None)
    if type(named_object) is staticmethod:
        named_object = named_object.__func__

    def is_job(value: object) -> bool:
        # Not isinstance(), because a proxy poses as the job.
        return issubclass(type(value), JobRequest)

    return not is_job(named_object) and any(
        is_job(value) and value.definition is definition
        for value in _wrapped_by(named_object, _MAX_DECORATORS)
    )


def _wrapped_by(wrapper: Any, depth: int) -> Iterator[Any]:
    """Yield what a stack of decorators may call, even of those without ``functools.wraps``."""
    if not depth or not callable(wrapper):
        return
    values = [getattr(wrapper, "__wrapped__", None)]
    if type(wrapper) is FunctionType:
        # Not its globals or attributes, through which a plain function can reach the job too.
        for cell in wrapper.__closure__ or ():
            with suppress(ValueError):  # The variable has no value yet.
                values.append(cell.cell_contents)
    else:
        values += getattr(wrapper, "__dict__", {}).values()
    for value in values:
        yield value
        yield from _wrapped_by(value, depth - 1)
