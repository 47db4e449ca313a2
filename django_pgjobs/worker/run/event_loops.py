"""Set up an event loop in which handlers run."""

from __future__ import annotations

from asyncio import AbstractEventLoop
from typing import Any

from ...exceptions import LeaseLost
from .stopping.halts import Halted
from .stopping.origins import create_task


def prepare_loop(loop: AbstractEventLoop) -> None:
    """Have a loop note which attempt starts each task, and keep quiet about stopped attempts."""
    loop.set_task_factory(create_task)
    if loop.get_exception_handler() is None:
        loop.set_exception_handler(_report_error)


def _report_error(loop: AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an error that no task has retrieved, unless it has only ended a stopped attempt's call.

    That attempt has been reported already. And the garbage collector calls this, where logging can
    crash Python 3.11 if a log handler uses a context variable, as Sentry's does.
    See https://github.com/python/cpython/issues/148891
    """
    is_stopped = "future" in context and isinstance(context.get("exception"), (Halted, LeaseLost))
    if not is_stopped:
        loop.default_exception_handler(context)
