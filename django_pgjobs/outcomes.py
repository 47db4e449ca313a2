"""Retry, Snooze and Cancel: exceptions that a handler raises to choose its outcome.

They are control flow, not errors, so they do not derive from ``PgJobsError``.
"""

from __future__ import annotations

from datetime import timedelta
from decimal import Decimal

from .conf import LONGEST_DURATION
from .parsing import Duration, parse_duration, short_repr


class Retry(Exception):
    """Fail this attempt and retry after ``delay`` or the job's backoff.

    The attempt counts toward ``max_attempts``. If it was the last one, the job is dead.

    Args:
        reason: recorded as the attempt's error message.
        delay: a timedelta, seconds or text, at most 36,525 days. Defaults to the job's backoff.
    """

    #: A class attribute, for subclasses that do not call super().__init__().
    delay: timedelta | None = None

    def __init__(self, reason: str = "", *, delay: Duration | None = None) -> None:
        super().__init__(reason)
        self.delay = _checked(delay) if delay is not None else None


class Snooze(Exception):
    """Run the job again after ``delay`` (0 to 36,525 days), without counting the attempt."""

    def __init__(self, delay: Duration) -> None:
        self.delay = _checked(delay)
        super().__init__(f"Snoozed for {self.delay}.")

    def __reduce__(self) -> tuple[type[Snooze], tuple[timedelta]]:
        return type(self), (self.delay,)


class Cancel(Exception):
    """Cancel the job, with ``reason`` as the attempt's error message. It does not run again."""

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)


def _checked(value: Duration) -> timedelta:
    if isinstance(value, bool) or not isinstance(value, timedelta | int | float | Decimal | str):
        raise TypeError(f"delay must be a timedelta, seconds or text, not {short_repr(value)}.")
    delay = parse_duration(value)
    if delay < timedelta(0):
        raise ValueError(f"delay must not be negative, but is {delay!r}.")
    if delay > LONGEST_DURATION:
        # Adding it to the server's clock could overflow, and the outcome would not be recorded.
        raise ValueError(f"delay must be at most 36525 days, but is {delay!r}.")
    return delay
