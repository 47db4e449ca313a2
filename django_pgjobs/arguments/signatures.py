"""Handler signatures: which functions can be handlers, and how they receive arguments."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from functools import lru_cache
from types import SimpleNamespace
from typing import Any, Final, get_type_hints

from ..exceptions import InvalidHandler

_POSITIONAL: Final = (
    inspect.Parameter.POSITIONAL_ONLY,
    inspect.Parameter.POSITIONAL_OR_KEYWORD,
)


def read_signature(function: Callable[..., Any]) -> inspect.Signature:
    """Like ``inspect.signature``, but allow annotations that only a type checker can resolve."""
    options: dict[str, Any] = {}
    if sys.version_info >= (3, 14):
        from annotationlib import Format  # noqa: PLC0415

        options["annotation_format"] = Format.FORWARDREF
    return inspect.signature(function, **options)


def parameter_annotation(function: Callable[..., Any], name: str) -> Any:
    """Return the annotation of an argument, or None if it is unknown or can't be resolved."""
    try:
        return _resolve(function, name)
    except Exception:
        # An annotation may use a name imported only for type checking, or run code that raises.
        # This isn't cached, because a module that is being imported may still define the name.
        return None


@lru_cache(1024)
def _resolve(function: Callable[..., Any], name: str) -> Any:
    parameters = read_signature(function).parameters
    # An argument without its own parameter has the annotation of **kwargs.
    kwargs = (other for other in parameters.values() if other.kind is other.VAR_KEYWORD)
    parameter = parameters.get(name) or next(kwargs)
    # Evaluate only this annotation, so that an invalid one elsewhere doesn't matter.
    holder = SimpleNamespace(__annotations__={name: parameter.annotation})
    module = vars(sys.modules[function.__module__])
    names = getattr(inspect.unwrap(function), "__globals__", module)
    return get_type_hints(holder, names)[name]


def check_function(name: str, function: Callable[..., Any]) -> None:
    """Raise InvalidHandler if the function cannot be a handler."""
    if not inspect.isfunction(function) or function.__name__ == "<lambda>":
        raise InvalidHandler(
            f"Invalid job {name!r}: a handler must be a function defined with def or async def, "
            f"not {function!r}."
        )
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidHandler(
            f"Invalid job {name!r}: a handler must not be a generator; its body would never run."
        )
    first = next(iter(read_signature(function).parameters), None)
    scope = function.__qualname__.rpartition(".")[0]
    if first in {"self", "cls"} and scope and not scope.endswith("<locals>"):
        raise InvalidHandler(
            f"Invalid job {name!r}: a handler must not be a method, because the worker has no "
            "instance to call it on. Use a module-level function."
        )


def find_context_parameter(signature: inspect.Signature) -> str | None:
    """Return the name of the first parameter if it receives the JobContext."""
    first = next(iter(signature.parameters.values()), None)
    # The worker passes it by position.
    if first is None or first.kind not in _POSITIONAL:
        return None
    annotation = getattr(first.annotation, "__name__", first.annotation)
    annotation = getattr(annotation, "__forward_arg__", annotation)
    # With postponed annotations this is a string, which may itself contain quotes.
    is_context = str(annotation).strip("'\"").rpartition(".")[2] == "JobContext"
    return first.name if is_context or first.name == "context" else None


def check_signature(name: str, signature: inspect.Signature) -> None:
    """Raise InvalidHandler unless all arguments can be stored and passed by name."""
    for parameter in signature.parameters.values():
        if parameter.kind is inspect.Parameter.POSITIONAL_ONLY:
            raise InvalidHandler(
                f"Invalid job {name!r}: the parameter {parameter.name!r} is positional-only, but "
                "arguments are stored and passed by name. Remove the '/'."
            )
        if parameter.kind is inspect.Parameter.VAR_POSITIONAL:
            raise InvalidHandler(
                f"Invalid job {name!r}: *{parameter.name} is not supported, because arguments "
                "are stored by name. Use a parameter that takes a list."
            )
        if parameter.name == "context" or "JobContext" in str(parameter.annotation):
            raise InvalidHandler(
                f"Invalid job {name!r}: the context must be the first parameter, and must not be "
                "keyword-only."
            )


def keyword_parameters(signature: inspect.Signature) -> tuple[str, ...] | None:
    """Return the parameter names if all of them can be passed by keyword."""
    by_name = {inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY}
    parameters = signature.parameters.values()
    if {parameter.kind for parameter in parameters} <= by_name:
        return tuple(signature.parameters)
    return None


def positional_parameters(signature: inspect.Signature) -> tuple[str, ...] | None:
    """Return the parameter names if all of them can be passed by position."""
    parameters = signature.parameters.values()
    if all(parameter.kind in _POSITIONAL for parameter in parameters):
        return tuple(signature.parameters)
    return None


def flatten(bound: inspect.BoundArguments) -> dict[str, Any]:
    """Return bound arguments by name, with ``**kwargs`` merged in."""
    arguments = dict(bound.arguments)
    for name, parameter in bound.signature.parameters.items():
        if parameter.kind is inspect.Parameter.VAR_KEYWORD:
            arguments |= arguments.pop(name, {})
    return arguments
