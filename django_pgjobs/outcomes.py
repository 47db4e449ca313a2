"""Retry, Snooze and Cancel: exceptions that a handler raises to choose its outcome.

They are control flow, not errors, so they do not derive from ``PgJobsError``.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from typing import Any, Final, cast

from .conf import LONGEST_DURATION
from .utils.parsing import Duration, from_numpy, parse_duration, short_repr

logger = logging.getLogger("django_pgjobs")


class Retry(Exception):
    """Fail this attempt and retry after ``delay`` or the job's backoff.

    The attempt counts toward ``max_attempts``. If it was the last one, the job is dead.

    Args:
        reason: recorded as the attempt's error message. A timedelta is taken as the delay.
        delay: a timedelta, seconds or text, at most 36,525 days. Defaults to the job's backoff.
    """

    #: A class attribute, for subclasses that do not call super().__init__().
    delay: timedelta | None = None

    def __init__(self, reason: str | timedelta = "", *, delay: Duration | None = None) -> None:
        super().__init__(reason)
        if delay is None and isinstance(reason, timedelta):
            delay = min(max(reason, timedelta(0)), LONGEST_DURATION)
        elif delay is None and type(self) is Retry:
            _warn_if_duration(reason)
        self.delay = checked_delay(delay) if delay is not None else None


def _warn_if_duration(reason: Duration) -> None:
    # The reason can't be used as the delay, because a number may be a status code or an id.
    with suppress(TypeError, ValueError):
        checked_delay(reason)
        logger.warning(
            "Retry(%r) sets the reason, so the job's backoff applies. For a delay, write "
            "Retry(delay=%r).",
            reason,
            reason,
        )


class Snooze(Exception):
    """Run the job again after ``delay`` (at most 36,525 days), without counting the attempt."""

    def __init__(self, delay: Duration) -> None:
        self.delay = checked_delay(delay)
        super().__init__(f"Snoozed for {self.delay}.")

    def __reduce__(self) -> tuple[type[Snooze], tuple[timedelta]]:
        return type(self), (self.delay,)


class Postponed(Snooze):
    """A snooze that django-pgjobs raises because of ``error``. Its delay grows if it repeats."""

    def __init__(self, delay: Duration, error: BaseException | None = None) -> None:
        super().__init__(delay)
        self.__cause__ = error


class Cancel(Exception):
    """Cancel the job, with ``reason`` as the attempt's error message. It does not run again."""

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)


class Expired(Cancel):
    """Cancel a job whose expiry another framework has noticed, as Celery does for its tasks."""


class Suspended(BaseException):
    """Raised by a wait, such as ``context.sleep()``, to end the attempt for at most ``delay``.

    It is not an ``Exception``, so that a handler's error handling doesn't swallow it.
    """

    def __init__(self, step: str, delay: timedelta) -> None:
        super().__init__(step, delay)
        self.step = step
        self.delay = delay


_OUTCOME_CLASSES: Final = (Retry, Snooze, Cancel)


def returned_outcome(result: Any) -> Exception | None:
    """Return the exception to raise if ``result`` is a Retry, Snooze or Cancel, or their class."""
    # Not isinstance(), which would evaluate a lazy object.
    if issubclass(type(result), type) and issubclass(result, _OUTCOME_CLASSES):
        try:
            result = result()
        except TypeError as error:
            # As for "raise Snooze", which lacks its delay.
            return error
    return cast(Exception, result) if issubclass(type(result), _OUTCOME_CLASSES) else None


def raise_if_outcome(result: Any) -> None:
    """Raise a Retry, Snooze or Cancel that was returned instead."""
    if result is not None and (outcome := returned_outcome(result)) is not None:
        raise outcome


def find_suspension(error: BaseException | None) -> Suspended | None:
    """Return the suspension that ``error`` is, or that a task group has wrapped in it."""
    if isinstance(error, BaseExceptionGroup):
        suspensions = [find_suspension(inner) for inner in error.exceptions]
        return suspensions[0] if all(suspensions) else None
    return error if isinstance(error, Suspended) else None


def checked_delay(value: Duration, name: str = "delay") -> timedelta:
    """Return a duration as a timedelta, or raise TypeError or ValueError, which use ``name``."""
    value = from_numpy(value)
    if isinstance(value, bool) or not isinstance(value, timedelta | int | float | Decimal | str):
        raise TypeError(f"{name} must be a timedelta, seconds or text, not {short_repr(value)}.")
    # A negative delay was computed from a time that has passed.
    delay = max(parse_duration(value), timedelta(0))
    if delay > LONGEST_DURATION:
        # Adding it to the server's clock could overflow, and the outcome would not be recorded.
        raise ValueError(f"{name} must be at most 36525 days, but is {delay!r}.")
    return delay
