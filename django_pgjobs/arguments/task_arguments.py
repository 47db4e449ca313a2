"""The arguments of Django's and Celery's tasks by name, also if they were passed by position."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

#: The keys of the payload of a Django task.
ARGS: Final = "args"
KWARGS: Final = "kwargs"
TASK_PAYLOAD_KEYS: Final = (ARGS, KWARGS)

#: An attribute of a Celery task's handler: a function that returns ``positional_names``.
PARAMETERS: Final = "task_parameters"

#: Another attribute of that handler: the task's own function.
TASK_FUNCTION: Final = "task_function"


def read_parameters(function: Callable[..., Any]) -> list[inspect.Parameter]:
    """Return a function's parameters, or none if it has no signature."""
    try:
        return list(inspect.signature(function).parameters.values())
    except (NameError, TypeError, ValueError):
        return []


def positional_names(function: Callable[..., Any]) -> list[str]:
    """Return the names of a function's positional parameters."""
    parameters = read_parameters(function)
    return [
        parameter.name for parameter in parameters if parameter.kind < parameter.VAR_POSITIONAL
    ]


def name_arguments(
    args: Sequence[Any], kwargs: Mapping[str, Any], parameters: Sequence[str]
) -> dict[str, Any]:
    """Return a call's arguments by name. One that has no parameter is called ``args[2]``."""
    named = {}
    for index, value in enumerate(args):
        # A keyword may repeat the name of a positional-only parameter, and must not hide it.
        has_name = index < len(parameters) and parameters[index] not in kwargs
        named[parameters[index] if has_name else f"{ARGS}[{index}]"] = value
    return {**named, **kwargs}


def is_wrapped(arguments: Mapping[str, Any]) -> bool:
    """Return whether a Django task's arguments are given as stored, in ``args`` and ``kwargs``."""
    return bool(arguments) and arguments.keys() <= set(TASK_PAYLOAD_KEYS)
