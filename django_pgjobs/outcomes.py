"""Retry, Snooze and Cancel: exceptions that a handler raises to choose its outcome.

They are control flow, so ``except Exception`` doesn't catch them. Where one can't decide the
outcome of a job, it is an error after all, and ``as_error`` makes it an ``Exception``: in a view,
in a Celery task, and as the final failure of a step.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from functools import cache
from typing import Any, Final, Self, cast

from django.urls import get_urlconf

from .conf import LONGEST_DURATION
from .parsing import Duration, from_numpy, parse_duration, short_repr
from .utils.job_variable import job_variable

logger = logging.getLogger("django_pgjobs")


class ChosenOutcome(BaseException):
    """The base class of the exceptions with which a handler chooses its outcome."""

    def __new__(cls, *args: Any, **kwargs: Any) -> Self:
        """Make it an error during a request, so that Django answers with its error page."""
        outcome = super().__new__(cls, *args)
        # Django sets the URLconf for each request.
        if job_variable.get() is None and get_urlconf() is not None:
            as_error(outcome)
        return outcome


class OutcomeAsError(Exception):
    """The second base class of an outcome that ``as_error`` has changed."""


#: What the project's code raises to fail, or to choose an outcome.
ERRORS_AND_OUTCOMES: Final = (Exception, ChosenOutcome)


class Retry(ChosenOutcome):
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


class Snooze(ChosenOutcome):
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


class Cancel(ChosenOutcome):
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


def as_error(error: BaseException) -> BaseException:
    """Let ``except Exception`` catch an outcome, or a group with outcomes, and return it."""
    if isinstance(error, Exception):
        return error
    if isinstance(error, BaseExceptionGroup):
        return error.derive([as_error(member) for member in error.exceptions])
    if isinstance(error, ChosenOutcome):
        error.__class__ = _error_class_for(cast(Any, type(error)))
    return error


@cache
def _error_class_for(kind: Any) -> Any:
    """Return a subclass that is an ``Exception``. It is shown, stored and pickled as ``kind``."""
    body = {
        "__module__": kind.__module__,
        "__qualname__": kind.__qualname__,
        "__slots__": (),
        "__reduce__": lambda error: (kind, *kind.__reduce__(error)[1:]),
    }
    return type(kind.__name__, (kind, OutcomeAsError), body)


def is_error_or_outcome(error: object) -> bool:
    """Return whether this isn't an interruption, such as a suspension, nor a group with one."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_error_or_outcome, error.exceptions))
    return isinstance(error, ERRORS_AND_OUTCOMES)


def without_group(error: BaseException) -> BaseException:
    """Return the outcome that a task group has wrapped, if all members agree, or else ``error``.

    Of several delays, the longest counts.
    """
    if not isinstance(error, BaseExceptionGroup):
        return error
    members = [without_group(member) for member in error.exceptions]
    if any(all(isinstance(member, kind) for member in members) for kind in _OUTCOME_CLASSES):
        return max(members, key=lambda member: getattr(member, "delay", None) or timedelta(0))
    return error


def returned_outcome(result: Any) -> BaseException | None:
    """Return the exception to raise if ``result`` is a Retry, Snooze or Cancel, or their class."""
    # Not isinstance(), which would evaluate a lazy object.
    if issubclass(type(result), type) and issubclass(result, _OUTCOME_CLASSES):
        try:
            result = result()
        except TypeError as error:
            # As for "raise Snooze", which lacks its delay.
            return error
    return cast(BaseException, result) if issubclass(type(result), _OUTCOME_CLASSES) else None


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
