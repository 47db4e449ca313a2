"""Startup hooks: functions that run once in each process that runs handlers."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable
from typing import Final, TypeVar

from ..exceptions import InvalidHandler

F = TypeVar("F", bound=Callable[[], object])

#: Each hook, with the id of the process in which it has succeeded. A forked process inherits this
#: dict, but has another id, so it runs the hooks again.
hooks: Final[dict[Callable[[], object], int | None]] = {}


def on_process_start(function: F, /) -> F:
    """Declare a function that each process calls once, before it runs its first job.

    If it raises an exception or takes more than two minutes, the process runs no jobs.

    Raises:
        InvalidHandler: the function is async, or requires arguments.
    """
    try:
        inspect.signature(function, follow_wrapped=False).bind()
    except TypeError as error:
        raise InvalidHandler(
            f"on_process_start takes a function without arguments, not {function!r}: {error}."
        ) from None
    except ValueError:
        pass  # Some built-in callables have no signature.
    if inspect.iscoroutinefunction(function):
        raise InvalidHandler(
            f"on_process_start can't take the async function {function!r}, because the handlers' "
            "event loop isn't running yet. Use a plain function."
        )
    hooks.setdefault(function, None)
    return function


def pending_hooks() -> list[Callable[[], object]]:
    """Return the hooks that haven't succeeded in this process, in the order of declaration."""
    return [hook for hook, pid in hooks.copy().items() if pid != os.getpid()]


def call_hooks() -> None:
    """Call the pending hooks, including those that they import, until one raises."""
    while pending := pending_hooks():
        pending[0]()
        hooks[pending[0]] = os.getpid()
