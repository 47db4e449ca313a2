"""Timeouts, as seen by the code that they interrupt. worker/run/deadlines.py enforces them."""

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


def has_timed_out(context: JobContext) -> bool:
    """Return whether the handler's time is up, even if it hasn't been interrupted yet."""
    return context._expires_at is not None and monotonic() >= context._expires_at
