"""A Celery task's arguments as the admin and the commands show them. Nothing is unpickled."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any
from uuid import UUID

from ..arguments.task_arguments import name_arguments
from ..definitions.registry import registry
from .messages import TaskCall
from .secret_arguments import mask_call


def mask_secrets(call: TaskCall) -> TaskCall:
    """Mask the values that look like secrets."""
    return mask_call(call, _task_parameters(call))


def show_call(call: TaskCall) -> dict[str, Any]:
    """Return the arguments for people to read: by name, and with their secrets masked."""
    return readable_arguments(mask_secrets(call), _task_parameters(call))


def _task_parameters(call: TaskCall) -> Sequence[str]:
    definition = registry.load(call.name)
    return definition.task_parameters if definition else ()


def summarize(call: TaskCall) -> str:
    """Return the arguments on one line, as Celery logs them.

    This respects a sender's ``argsrepr`` and ``kwargsrepr``, which exist to hide secrets.
    """
    args = call.args_repr or (repr(call.args) if call.args else "")
    kwargs = call.kwargs_repr or (repr(call.kwargs) if call.kwargs else "")
    return format_json_value(
        " ".join(part for part in (args, kwargs) if part not in {"", "()", "[]", "{}"})
    )


def format_json_value(value: Any) -> str:
    """Format a JSON value. Unlike a job's argument, it may have NaN or lone surrogates."""
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, default=str)
    return text.encode(errors="backslashreplace").decode()


def readable_arguments(call: TaskCall, parameters: Sequence[str] = ()) -> dict[str, Any]:
    """Return each argument by name or position, or Celery's summary if the body isn't JSON."""
    if call.args is not None and call.kwargs is not None:
        named = name_arguments(call.args, call.kwargs, parameters)
        with suppress(RecursionError):
            return {name: _unwrap(value) for name, value in named.items()}
    return {"argsrepr": call.args_repr, "kwargsrepr": call.kwargs_repr}


def _unwrap(value: Any) -> Any:
    """Replace kombu's wrappers for dates, decimals and UUIDs by their text."""
    match value:
        case {"__type__": "uuid", "__value__": {"hex": str(digits)}}:
            with suppress(ValueError):
                return str(UUID(digits))
        case {"__type__": "date" | "datetime" | "decimal" | "time", "__value__": str(text)}:
            return text
        case dict():
            return {key: _unwrap(nested) for key, nested in value.items()}
        case list():
            return [_unwrap(element) for element in value]
    return value
