"""Mask the values that look like secrets, wherever arguments are displayed."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, repeat
from typing import Any, Final

from ...arguments.codec import Typed
from ...arguments.secret_values import SECRET_IN_TEXT, find_suspect
from ...arguments.task_arguments import ARGS, KWARGS, is_wrapped, name_arguments
from ..definition import JobDefinition
from ..django_tasks import positional_values
from ..hook_arguments import select_redacted
from ..registry import registry

REDACTED: Final = "[redacted]"


def mask(value: Any, name: object = "") -> Any:
    """Return a copy of plain data in which each string that looks like a secret is replaced."""
    try:
        if isinstance(value, Typed):
            return Typed(mask(value.data, name))
        if isinstance(value, dict):
            return {key: mask(part, key) for key, part in value.items()}
        if type(value) in {list, tuple, set, frozenset}:
            return type(value)(mask(part, name) for part in value)
        is_secret = isinstance(value, str) and find_suspect({str(name): value}) is not None
    except RecursionError:
        return REDACTED
    return REDACTED if is_secret else value


def mask_text(text: str) -> str:
    """Replace the parts of free text that look like secrets."""
    return SECRET_IN_TEXT.sub(rf"\g<label>{REDACTED}", text)


def mask_positional(args: Sequence[Any], parameters: Sequence[str]) -> list[Any]:
    """Mask positional arguments, also by the names of their parameters."""
    return list(mask(name_arguments(args, {}, parameters)).values())


def redact_arguments(job_name: str, arguments: Any) -> Any:
    """Replace the arguments that a job lists in ``redact``, or inherits as a failure hook."""
    if not isinstance(arguments, dict) or (definition := registry.load(job_name)) is None:
        return arguments
    if definition.is_django_task and definition.redact and is_wrapped(arguments):
        return _redact_call(definition, arguments)
    return arguments | dict.fromkeys(select_redacted(definition, arguments), REDACTED)


def _redact_call(task: JobDefinition, stored: dict[str, Any]) -> dict[str, Any]:
    """Redact the arguments of a Django task in the form in which they are stored."""
    redacted = dict(stored)
    if args := positional_values(stored):
        names = chain(task.task_parameters, repeat(""))
        redacted[ARGS] = [
            REDACTED if name in task.redact else value
            for value, name in zip(args, names, strict=False)
        ]
    if isinstance(kwargs := stored.get(KWARGS), dict):
        redacted[KWARGS] = kwargs | dict.fromkeys(kwargs.keys() & task.redact, REDACTED)
    return redacted


def mask_arguments(job_name: str, arguments: Any) -> Any:
    """Mask the arguments of a job, which may stand for one of Django's tasks."""
    arguments = redact_arguments(job_name, arguments)
    definition = registry.load(job_name) if isinstance(arguments, dict) else None
    if definition and definition.task_parameters and (args := positional_values(arguments)):
        return mask(arguments) | {ARGS: mask_positional(args, definition.task_parameters)}
    return mask(arguments)


def show_arguments(job_name: str, arguments: Any) -> Any:
    """Like ``mask_arguments``, but return those of a Django task by name."""
    definition = registry.load(job_name) if isinstance(arguments, dict) else None
    named = definition.by_name(arguments) if definition else arguments
    return mask(redact_arguments(job_name, named))
