"""A Celery task's arguments as the admin and the commands show them. Nothing is unpickled.

Secrets are masked. A body that isn't JSON is judged by its *summary*: the text that Celery logs
for the arguments, ``argsrepr`` or ``kwargsrepr``.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any
from uuid import UUID

from ..arguments.secret_values import find_suspect, is_suspect_text
from ..arguments.task_arguments import name_arguments
from ..definitions.privacy.masking import REDACTED, mask, mask_positional
from ..definitions.registry import registry
from .messages import TaskCall


def mask_secrets(call: TaskCall) -> TaskCall:
    """Mask the secrets in a call's arguments and in their summaries."""
    parameters = _task_parameters(call)
    if call.args is None or call.kwargs is None:
        return replace(
            call,
            args_repr=REDACTED if _reveals_secret(call.args_repr, parameters) else call.args_repr,
            kwargs_repr=REDACTED if _reveals_secret(call.kwargs_repr) else call.kwargs_repr,
        )
    args = mask_positional(call.args, parameters)
    kwargs = mask(call.kwargs)
    kind = list if call.args_repr.startswith("[") else tuple
    return replace(
        call,
        args=args,
        kwargs=kwargs,
        args_repr=_mask_summary(call.args_repr, kind(call.args), kind(args)),
        kwargs_repr=_mask_summary(call.kwargs_repr, call.kwargs, kwargs),
    )


def find_secret_argument(call: TaskCall, parameters: Sequence[str]) -> str | None:
    """Name an argument that looks like a secret, including those of the tasks that follow."""
    if call.args is not None and call.kwargs is not None:
        return find_suspect(call.embed | name_arguments(call.args, call.kwargs, parameters))
    if _reveals_secret(call.args_repr, parameters):
        return "args"
    return "kwargs" if _reveals_secret(call.kwargs_repr) else None


def _mask_summary(summary: str, values: object, masked: object) -> str:
    """Return a summary without the secrets that ``masked`` hides in ``values``."""
    if not summary or values == masked:
        return summary
    # Any other summary may be the sender's own, which hides more than the mask does.
    return repr(masked) if summary == repr(values) else REDACTED


def _reveals_secret(summary: str, parameters: Sequence[str] = ()) -> bool:
    """Return whether a summary has a secret, judging by its text and its parameters' names."""
    # A summary can't be parsed, but its commas limit the number of arguments, and so the
    # parameters that were passed. Without a quote, it has no string that could be a secret.
    most_arguments = summary.count(", ") + 1
    passed = parameters[:most_arguments] if "'" in summary else ()
    like_json = re.sub(r" ?'", '"', summary).replace("(", "[")
    if is_suspect_text(like_json):
        return True
    # Judge the parameters by their names alone, with a placeholder for each value.
    return find_suspect(dict.fromkeys(passed, "…")) is not None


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
