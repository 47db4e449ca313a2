"""Tell which step the running code works for, also in another thread."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final, TypeVar

T = TypeVar("T")

#: The name of the step whose function is running.
enclosing_step: Final = ContextVar[str | None]("pgjobs_step", default=None)

#: In an executor's thread, the step that submitted the call, or "" for the handler itself.
submitting_step: Final = ContextVar[str | None]("pgjobs_calling_step", default=None)


def calling_step() -> str | None:
    """Return the name of the step that the caller works for, also in an executor's thread."""
    return enclosing_step.get() or submitting_step.get() or None


def bind_to_step(call: Callable[[], T]) -> Callable[[], T]:
    """Wrap a call for another thread, so that its output belongs to the caller's step."""
    name = enclosing_step.get() or ""

    def run() -> T:
        token = submitting_step.set(name)
        try:
            return call()
        finally:
            submitting_step.reset(token)

    return run
