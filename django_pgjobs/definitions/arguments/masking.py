"""Mask the values that look like secrets, wherever arguments are displayed."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Sequence
from typing import Any, Final

from ..registry import registry
from .codec import Typed
from .secret_values import SECRET_IN_TEXT, find_suspect

REDACTED: Final = "[redacted]"

#: The positional parameters of Django's tasks, by job name. Their jobs share one handler.
task_parameters: Final[dict[str, Sequence[str]]] = {}


def positional_names(function: Callable[..., Any]) -> list[str]:
    """Return the names of a function's positional parameters, or none if it has no signature."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except (NameError, TypeError, ValueError):
        return []
    return [one.name for one in parameters if one.kind < one.VAR_POSITIONAL]


def name_positions(args: Sequence[Any], parameters: Sequence[str]) -> dict[str, Any]:
    """Return positional arguments by the names of their parameters, or else by position."""
    return {
        parameters[index] if index < len(parameters) else f"args[{index}]": value
        for index, value in enumerate(args)
    }


def mask(value: Any, name: object = "") -> Any:
    """Return a copy of plain data in which each string that looks like a secret is replaced."""
    try:
        if isinstance(value, Typed):
            return Typed(mask(value.data, name))
        if isinstance(value, dict):
            return {key: mask(item, key) for key, item in value.items()}
        if type(value) in {list, tuple, set, frozenset}:
            return type(value)(mask(item, name) for item in value)
        is_secret = isinstance(value, str) and find_suspect({str(name): value}) is not None
    except RecursionError:
        return REDACTED
    return REDACTED if is_secret else value


def mask_text(text: str) -> str:
    """Replace the parts of free text that look like secrets."""
    return SECRET_IN_TEXT.sub(rf"\g<label>{REDACTED}", text)


def mask_positional(args: Sequence[Any], parameters: Sequence[str]) -> list[Any]:
    """Mask positional arguments, also by the names of their parameters."""
    return list(mask(name_positions(args, parameters)).values())


def redact_arguments(job_name: str, arguments: Any) -> Any:
    """Replace the arguments that a job lists in its ``redact`` option."""
    if not isinstance(arguments, dict) or (definition := registry.load(job_name)) is None:
        return arguments
    return arguments | {name: REDACTED for name in definition.redact if name in arguments}


def mask_arguments(job_name: str, arguments: Any) -> Any:
    """Mask the arguments of a job, which may stand for one of Django's tasks."""
    arguments = redact_arguments(job_name, arguments)
    match arguments:
        # Loading a task records its parameters.
        case {"args": list(args), "kwargs": _} if registry.load(job_name):
            parameters = task_parameters.get(job_name, ())
            return mask(arguments) | {"args": mask_positional(args, parameters)}
    return mask(arguments)
