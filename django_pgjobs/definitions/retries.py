"""Retry policy: which errors are retried, and with what backoff."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

import django.core.exceptions
import django.db
import django.db.transaction
import psycopg

from ..conf import LONGEST_DURATION, get_settings
from ..exceptions import (
    DeclarationError,
    InvalidHandler,
    InvalidOption,
    InvalidPayload,
    StepError,
    UndecodablePayload,
)
from ..outcomes import Retry
from ..parsing import Duration, convert_durations, parse_duration, short_repr

logger = logging.getLogger("django_pgjobs.worker")

Exceptions = tuple[type[BaseException], ...]

#: Transient errors: a service was unreachable or too slow. Unlisted errors are retried too.
RETRIED: Final[Exceptions] = (
    ConnectionError,
    TimeoutError,
    django.db.OperationalError,
    django.db.InterfaceError,
    # This hides the transaction's first error, which may have been transient.
    django.db.transaction.TransactionManagementError,
    psycopg.OperationalError,
    psycopg.InterfaceError,
)

#: Permanent errors: a retry would fail the same way. A bug isn't one, because a deploy can fix it.
DISCARDED: Final[Exceptions] = (
    UndecodablePayload,
    DeclarationError,
    InvalidOption,
    InvalidPayload,
    StepError,
    django.core.exceptions.ValidationError,
)

#: Permanent pydantic errors, listed by path because pydantic is optional.
_DISCARDED_OF_PYDANTIC: Final = frozenset(
    {
        "pydantic_core._pydantic_core.ValidationError",
        "pydantic.errors.PydanticUserError",
        "pydantic.v1.error_wrappers.ValidationError",
    }
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Backoff:
    """Exponential backoff: ``@job(backoff=Backoff(base=…, cap=…))``.

    The maximum delay doubles with each failure. The actual delay is random between zero and that
    maximum (full jitter), so jobs that failed together do not retry together. The database server
    computes it with its own clock.

    Attributes:
        base: the maximum delay after the first failure. Zero retries immediately.
        cap: the maximum delay after any failure, at most 36,525 days.

    Raises:
        InvalidHandler: a value is not a valid duration, or ``base`` is greater than ``cap``.

    See: the statement end_attempts, and
    https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/
    """

    base: timedelta
    cap: timedelta

    if TYPE_CHECKING:

        def __init__(self, *, base: Duration, cap: Duration) -> None: ...

    def __post_init__(self) -> None:
        if problems := convert_durations(self, "base", "cap"):
            raise InvalidHandler(f"Invalid Backoff: {problems[0]}")
        for value in (self.base, self.cap):
            if not _is_delay(value):
                raise InvalidHandler(
                    "Invalid Backoff: base and cap must be durations of 0 to 36525 days, "
                    f"not {short_repr(value)}."
                )
        if self.base > self.cap:
            raise InvalidHandler(
                f"Invalid Backoff: base ({self.base}) must not be greater than cap ({self.cap})."
            )


#: The delay before a retry: exponential, fixed, or a function of the failed attempt's number
#: (starting at 1) and its error.
BackoffPolicy = Backoff | Duration | Callable[[int, BaseException], Duration]


def longest_backoff(base: timedelta, cap: timedelta, failures: int) -> timedelta:
    """Return the maximum delay after a number of failures, as in the statement end_attempts."""
    # In seconds, so that it can't overflow.
    seconds = base.total_seconds() * 2 ** min(failures - 1, 29)
    return timedelta(seconds=min(cap.total_seconds(), seconds))


def retry_duration(policy: BackoffPolicy | None, max_attempts: int) -> timedelta | None:
    """Return the average sum of a job's retry delays, or None if a function chooses them."""
    if callable(policy):
        return None
    if not isinstance(policy, Backoff | None):
        return parse_duration(policy) * (max_attempts - 1)
    base, cap = backoff_bounds(policy)
    delays = (longest_backoff(base, cap, failures) for failures in range(1, max_attempts))
    return sum(delays, timedelta(0)) / 2


def backoff_bounds(policy: BackoffPolicy | None) -> tuple[timedelta, timedelta]:
    """Return the base and cap of an exponential policy, or else those of the settings."""
    if isinstance(policy, Backoff):
        return policy.base, policy.cap
    return get_settings().backoff_base, get_settings().backoff_cap


def is_retryable(
    error: BaseException, *, retry_on: Exceptions = (), discard_on: Exceptions = ()
) -> bool:
    """Return whether to retry a job that raised ``error``.

    The job's ``retry_on`` and ``discard_on`` take precedence over RETRIED and DISCARDED. Within
    each pair, the most specific class wins. An exception group is retried if any of its members
    would be. An unlisted error is retried.
    """
    if isinstance(error, Retry):
        return True
    verdict = _is_retried_by_class(type(error), retry_on, discard_on)
    if verdict is not None:
        return verdict
    if isinstance(error, BaseExceptionGroup):
        return any(
            is_retryable(leaf, retry_on=retry_on, discard_on=discard_on)
            for leaf in error.exceptions
        )
    pydantic_errors = (
        kind for kind in type(error).__mro__ if _dotted_path(kind) in _DISCARDED_OF_PYDANTIC
    )
    verdict = _is_retried_by_class(type(error), RETRIED, (*DISCARDED, *pydantic_errors))
    is_unlisted = verdict is None
    return is_unlisted or bool(verdict)


def chosen_delay(
    policy: BackoffPolicy | None, attempt: int, error: BaseException
) -> timedelta | None:
    """Return the delay of a fixed or callable policy, or None for exponential backoff.

    If the callable raises or does not return a duration, this is logged and the default backoff
    applies. The delay is clamped to between zero and 36,525 days.
    """
    if policy is None or isinstance(policy, Backoff):
        return None
    try:
        delay = parse_duration(policy(attempt, error) if callable(policy) else policy)
    except Exception:
        logger.exception("The backoff function %r failed; using the default backoff", policy)
        return None
    return min(max(delay, timedelta(0)), LONGEST_DURATION)


def normalize_exceptions(value: Any) -> Exceptions:
    """Normalize one exception class or an iterable of them to a tuple."""
    if isinstance(value, Iterable) and not isinstance(value, (str, type)):
        return tuple(value)
    return (value,)


def retry_problems(retry_on: Exceptions, discard_on: Exceptions, backoff: object) -> list[str]:
    """Validate a job's retry options."""
    problems = [
        f"{option} must contain only Exception subclasses, not {short_repr(kind)}."
        for option, kinds in (("retry_on", retry_on), ("discard_on", discard_on))
        for kind in kinds
        if not (isinstance(kind, type) and issubclass(kind, Exception))
    ]
    problems += [
        f"{kind.__qualname__} cannot be in both retry_on and discard_on."
        for kind in retry_on
        if kind in discard_on
    ]
    is_policy = backoff is None or isinstance(backoff, Backoff) or callable(backoff)
    if not is_policy and not _is_delay(backoff):
        problems.append(
            "backoff must be a Backoff, a duration of 0 to 36525 days, or a function, "
            f"not {short_repr(backoff)}."
        )
    return problems


def _is_retried_by_class(
    kind: type[BaseException], retried: Exceptions, discarded: Exceptions
) -> bool | None:
    """Return whether the class or its nearest listed base is retried; None if none is listed."""
    for base in kind.__mro__:
        if base in retried:
            return True
        if base in discarded:
            return False
    return None


def _dotted_path(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def _is_delay(value: object) -> bool:
    return isinstance(value, timedelta) and timedelta(0) <= value <= LONGEST_DURATION
