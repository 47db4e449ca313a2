"""Timeouts, as seen by the code that they interrupt. The worker's deadlines.py enforces them."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from inspect import unwrap
from types import CodeType
from typing import TYPE_CHECKING, Any, Final, TypeVar

if TYPE_CHECKING:
    from .context import JobContext

Function = TypeVar("Function", bound=Callable[..., Any])

#: Hidden from freezegun, which would freeze it for a test's handler but not for the timer.
monotonic: Final = partial(time.monotonic)

#: Whether a thread may be interrupted in a function. The innermost one on its stack decides.
MAY_INTERRUPT: Final[dict[CodeType, bool]] = {}


def uninterruptible(function: Function) -> Function:
    """Delay JobTimeout while a thread is in this function. The grace period still applies."""
    MAY_INTERRUPT[unwrap(function).__code__] = False
    return function


def interruptible(function: Function) -> Function:
    """Allow JobTimeout in this function, although an uninterruptible one has called it."""
    MAY_INTERRUPT[unwrap(function).__code__] = True
    return function


class TimeoutExtension:
    """The time that progress has added to ``DEFAULT_TIMEOUT``, which counts from the latest.

    Timers read it when they are due, so progress costs no rescheduling.

    Args:
        timeout: The seconds that may pass between two signs of progress.
    """

    __slots__ = ("_started_at", "_timeout", "seconds")

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._started_at = monotonic()
        self.seconds = 0.0

    def note_progress(self) -> None:
        """Start the timeout over, unless it has passed."""
        elapsed = monotonic() - self._started_at
        since_last_progress = elapsed - self.seconds
        if 0 < since_last_progress < self._timeout:
            self.seconds = elapsed


#: For a timeout that nothing extends.
NO_EXTENSION: Final = TimeoutExtension(0.0)


def has_timed_out(context: JobContext, *, since: float = 0.0) -> bool:
    """Return whether the handler's time has been up for ``since`` seconds, interrupted or not."""
    expires_at = context._expires_at
    return (
        expires_at is not None
        and monotonic() >= expires_at + context._timeout_extension.seconds + since
    )
