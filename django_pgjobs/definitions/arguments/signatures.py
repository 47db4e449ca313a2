"""Signatures of handlers: which functions can be one, and how they take their arguments."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any, Final

from ...exceptions import InvalidHandler

_POSITIONAL: Final = (
    inspect.Parameter.POSITIONAL_ONLY,
    inspect.Parameter.POSITIONAL_OR_KEYWORD,
)


def check_function(name: str, function: Callable[..., Any]) -> None:
    """Check that a function can be a handler.

    Raises:
        InvalidHandler: it cannot.
    """
    if not inspect.isfunction(function) or function.__name__ == "<lambda>":
        raise InvalidHandler(
            f"{name!r}: a handler must be a function defined with def or async def, "
            f"not {function!r}."
        )
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidHandler(
            f"{name!r}: a handler must not be a generator; its body would never run."
        )
    first = next(iter(inspect.signature(function).parameters), None)
    if first in {"self", "cls"} and _is_in_class(function):
        raise InvalidHandler(
            f"{name!r}: a handler must not be a method; a worker has nothing to call it on. "
            "Declare a function."
        )


def _is_in_class(function: Callable[..., Any]) -> bool:
    scope = function.__qualname__.rpartition(".")[0]
    return bool(scope) and not scope.endswith("<locals>")


def context_parameter_of(signature: inspect.Signature) -> str | None:
    """Return the name of the first parameter, if that takes the JobContext."""
    first = next(iter(signature.parameters.values()), None)
    # The worker passes it by position.
    if first is None or first.kind not in _POSITIONAL:
        return None
    annotation = getattr(first.annotation, "__name__", first.annotation)
    # A string, where the module postpones annotations; in quotes, where it was one already.
    is_context = str(annotation).strip("'\"").rpartition(".")[2] == "JobContext"
    return first.name if is_context or first.name == "context" else None


def check_signature(name: str, signature: inspect.Signature) -> None:
    """Check that arguments can be stored and passed by name.

    Raises:
        InvalidHandler: a parameter stands in the way.
    """
    for parameter in signature.parameters.values():
        if parameter.kind is inspect.Parameter.POSITIONAL_ONLY:
            raise InvalidHandler(
                f"{name!r}: the parameter {parameter.name!r} is positional-only, but arguments "
                "are stored and passed by name. Remove the '/'."
            )
        if parameter.kind is inspect.Parameter.VAR_POSITIONAL:
            raise InvalidHandler(
                f"{name!r}: *{parameter.name} has no names to store its arguments by. "
                "Declare a parameter that takes a list."
            )
        if parameter.name == "context" or "JobContext" in str(parameter.annotation):
            raise InvalidHandler(
                f"{name!r}: the context must be the first parameter, and passed by position."
            )


def keywords_of(signature: inspect.Signature) -> tuple[str, ...] | None:
    """Return the names of the parameters, if each may be given by its name."""
    by_name = {inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY}
    parameters = signature.parameters.values()
    return tuple(signature.parameters) if {p.kind for p in parameters} <= by_name else None


def flatten(bound: inspect.BoundArguments) -> dict[str, Any]:
    """Return bound arguments by name, those of ``**options`` among the others."""
    arguments = dict(bound.arguments)
    for name, parameter in bound.signature.parameters.items():
        if parameter.kind is inspect.Parameter.VAR_KEYWORD:
            arguments |= arguments.pop(name, {})
    return arguments
