"""The definition of a job that stands for a task of ``django.tasks``.

All tasks share a handler, which takes ``args`` and ``kwargs``, and their jobs store those two.
Keys, operators and tests use the names in the task's own function.
"""

from __future__ import annotations

import dataclasses
import inspect
import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, ClassVar

from ..arguments.codec import TUPLE, split_tag
from ..arguments.signatures import read_signature
from ..arguments.task_arguments import ARGS, KWARGS, TASK_PAYLOAD_KEYS, is_wrapped, name_arguments
from ..arguments.typed_text import format_input_text
from ..exceptions import InvalidHandler, InvalidPayload
from .definition import JobDefinition


@dataclasses.dataclass(frozen=True, kw_only=True, eq=False)
class DjangoTaskDefinition(JobDefinition):
    """A job whose handler calls ``task_function``, first with a TaskContext if it takes one."""

    task_function: Callable[..., Any]
    takes_task_context: bool = False

    is_django_task: ClassVar[bool] = True

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.has_implied_key:
            raise InvalidHandler(
                f"Invalid job {self.name!r}: a task's unique_for needs unique_by."
            )

    @cached_property
    def _task_signature(self) -> inspect.Signature:
        signature = read_signature(self.task_function)
        parameters = list(signature.parameters.values())
        if self.takes_task_context and parameters and _is_positional(parameters[0]):
            del parameters[0]
        return signature.replace(parameters=parameters)

    @property
    def _is_decorated(self) -> bool:
        """Whether the signature is that of a wrapped function. The wrapper may take others."""
        return hasattr(self.task_function, "__wrapped__")

    @property
    def call_function(self) -> Callable[..., Any]:
        """The task's function."""
        return self.task_function

    @property
    def call_signature(self) -> inspect.Signature:
        """The signature of the task's function, without the context."""
        return self._task_signature

    @cached_property
    def task_parameters(self) -> Sequence[str]:
        """The names of the task's positional parameters."""
        return [
            parameter.name
            for parameter in self.call_signature.parameters.values()
            if _is_positional(parameter)
        ]

    def annotation_source(self, name: str) -> Callable[..., Any]:
        """Return the task's function, unless the name is ``args`` or ``kwargs``."""
        return self.receiver if name in TASK_PAYLOAD_KEYS else self.task_function

    def stored_names(self, names: Iterable[str]) -> tuple[str, ...]:
        """Return both keys of the payload, because an argument may be under either."""
        return TASK_PAYLOAD_KEYS if any(names) else ()

    def by_name(self, stored: Mapping[str, Any]) -> dict[str, Any]:
        """Turn ``{"args": [7], "kwargs": {"to": "a"}}`` into ``{"order_id": 7, "to": "a"}``.

        The values may be decoded or still encoded. If ``args`` or ``kwargs`` is encrypted or in a
        file, it stays as it is.
        """
        rest = dict(stored)
        args = positional_values(stored)
        kwargs = stored.get(KWARGS) or {}
        if args is not None:
            rest.pop(ARGS, None)
        if isinstance(kwargs, dict) and split_tag(kwargs)[0] is None:
            rest.pop(KWARGS, None)
        else:
            kwargs = {}
        return rest | name_arguments(args or (), kwargs, self.task_parameters)

    def is_editable_by_name(self, stored: Mapping[str, Any]) -> bool:
        """Return whether a field for each parameter can express this call, and any other."""
        if self._is_decorated:
            return False
        parameters = self.call_signature.parameters
        kinds = {parameter.kind for parameter in parameters.values()}
        takes_any_arguments = kinds & {
            inspect.Parameter.VAR_POSITIONAL,
            inspect.Parameter.VAR_KEYWORD,
        }
        if takes_any_arguments or parameters.keys() & TASK_PAYLOAD_KEYS:
            return False
        return self.by_name(stored).keys() <= parameters.keys()

    def from_person(self, entered: Mapping[str, Any], stored: Mapping[str, Any]) -> dict[str, Any]:
        """Keep what was read as a UUID, a date or the like as text, because a task takes JSON."""
        arguments: dict[str, Any] = json.loads(
            json.dumps(dict(entered), default=format_input_text)
        )
        return arguments

    def bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments to store, which are given by name or as ``args`` and ``kwargs``.

        Raises:
            InvalidPayload: the named arguments don't match the task's function, or aren't JSON.
        """
        if args or not kwargs or is_wrapped(kwargs):
            return super().bind(args, kwargs)
        named = {name: self._as_json(name, value) for name, value in kwargs.items()}
        parameters = self.call_signature.parameters.values()
        # Store the arguments as keywords, except those of positional-only parameters.
        values = []
        for parameter in parameters:
            if parameter.kind is not parameter.POSITIONAL_ONLY or parameter.name not in named:
                break
            values.append(named.pop(parameter.name))
        try:
            self.call_signature.bind(*values, **named)
        except TypeError as error:
            raise self.binding_error(kwargs, error, self.call_signature) from None
        return {ARGS: values, KWARGS: named}

    def find_call_error(self, args: Any = (), kwargs: Any = None) -> InvalidPayload | None:
        """Return the error for arguments, as they are stored, with which the task must fail."""
        if self._is_decorated:
            return None
        try:
            self.call_signature.bind(*args, **(kwargs or {}))
        except TypeError as error:
            names = kwargs if isinstance(kwargs, Mapping) else ()
            return self.binding_error(names, error, self.call_signature)
        return None

    def _as_json(self, name: str, value: Any) -> Any:
        try:
            return json.loads(json.dumps(value))
        except (TypeError, ValueError) as error:
            raise InvalidPayload(
                f"{self.name} is a Django task, so its argument {name!r} must be JSON: {error}.",
                argument=name,
            ) from None


def positional_values(stored: Mapping[str, Any]) -> Sequence[Any] | None:
    """Return a task's positional arguments, or None if they are encrypted or in a file."""
    tag, args = split_tag(stored.get(ARGS, ()))
    return args if tag in {None, TUPLE} and isinstance(args, list | tuple) else None


def _is_positional(parameter: inspect.Parameter) -> bool:
    return parameter.kind < parameter.VAR_POSITIONAL
