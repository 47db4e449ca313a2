"""Keep the errors of observers from changing what happens to a job.

An observer only watches: a tracer, Sentry, a log handler or filter, or a signal receiver. Its
error is reported, and its caller goes on. Two kinds of exception are raised all the same:

- An interruption, such as a timeout, that happened to arrive while the observer was running.
- An error that has broken the caller's transaction, which would otherwise roll back silently.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from typing import Any, Final, TypeVar

from django.db import connections
from django.dispatch import Signal
from psycopg.pq import TransactionStatus

from ..exceptions import JobTimeout
from ..outcomes import ERRORS_AND_OUTCOMES

Value = TypeVar("Value")

logger: Final = logging.getLogger("django_pgjobs")

_LOGGERS: Final = (
    "django_pgjobs",
    "django_pgjobs.alerts",
    "django_pgjobs.backend",
    "django_pgjobs.maintenance",
    "django_pgjobs.metrics",
    "django_pgjobs.supervisor",
    "django_pgjobs.worker",
)

#: Its ``handleError`` prints to stderr, as logging does for the errors of its own handlers.
_printer: Final = logging.NullHandler()


def observing(observer: str) -> AbstractContextManager[None]:
    """Log and suppress the error of a block that calls an observer."""
    return _suppressing_errors(
        lambda: logger.exception("%s failed, which does not affect jobs", observer)
    )


@contextmanager
def observed_by(observer: str, manager: AbstractContextManager[Value]) -> Iterator[Value | None]:
    """Run a block in an observer's context manager. Yield its value, or None if it fails.

    The observer doesn't get the block's exception, so it can't replace or suppress that.
    """
    stack = ExitStack()
    value = None
    try:
        with observing(observer):
            value = stack.enter_context(manager)
        yield value
    finally:
        with observing(observer):
            stack.close()


def notify(signal: Signal, sender: object, **named: Any) -> list[tuple[Any, Any]]:
    """Like ``send_robust``, but let a timeout through, and don't raise if logging fails."""
    return notify_each(signal, sender, [named]) if signal.receivers else []


def notify_each(
    signal: Signal, sender: object, events: Iterable[dict[str, Any]]
) -> list[tuple[Any, Any]]:
    """Like ``notify``, with the arguments of each event."""
    already_handling = sys.exception()
    responses: list[tuple[Any, Any]] = []
    with observing("A signal receiver"):
        for named in events:
            responses += Signal.send_robust(signal, sender, **named)
    for _receiver, response in responses:
        if isinstance(response, Exception):
            _reraise_if_timeout(response, already_handling)
    return responses


class ObserverSignal(Signal):
    """A signal whose receivers are observers."""

    def send_robust(self, sender: Any, **named: Any) -> list[tuple[Any, Any]]:
        """Call the receivers with ``notify``."""
        return notify(self, sender, **named)


def shield_loggers() -> None:
    """Keep our loggers from raising the error of a record factory, a filter or a handler.

    A subclass wouldn't do: the project's settings may have created these loggers already.
    """
    for shielded in map(logging.getLogger, _LOGGERS):
        vars(shielded).update(
            makeRecord=partial(_make_record, shielded), handle=partial(_handle, shielded)
        )


def _make_record(shielded: logging.Logger, *args: Any, **options: Any) -> logging.LogRecord:
    """Create a log record. If the project's record factory fails, return a plain record."""

    def make_plain_record() -> logging.LogRecord:
        name, level, path, line, message, values, exc_info, *_ = args
        return logging.LogRecord(name, level, path, line, message, values, exc_info)

    record: logging.LogRecord | None = None
    with _suppressing_errors(lambda: _print_error(make_plain_record())):
        record = type(shielded).makeRecord(shielded, *args, **options)
    return make_plain_record() if record is None else record


def _handle(shielded: logging.Logger, record: logging.LogRecord) -> None:
    with _suppressing_errors(partial(_print_error, record)):
        type(shielded).handle(shielded, record)


def _print_error(record: logging.LogRecord) -> None:
    # stderr may be closed.
    with suppress(ValueError):
        _printer.handleError(record)


@contextmanager
def _suppressing_errors(report: Callable[[], None]) -> Iterator[None]:
    """Suppress an observer's error in the block, and call ``report`` instead."""
    already_handling = sys.exception()
    # The transaction can only be broken already if the caller is handling an error of its own.
    # Otherwise, skip the check to save time.
    was_broken = already_handling is not None and _has_broken_transaction()
    try:
        yield
    except ERRORS_AND_OUTCOMES as error:
        _reraise_if_timeout(error, already_handling)
        if not was_broken and _has_broken_transaction():
            raise
        report()


def _reraise_if_timeout(error: BaseException, already_handling: BaseException | None) -> None:
    """If an observer's error is a timeout, or was raised while handling one, raise that timeout.

    ``already_handling`` is the exception that the caller was handling before. It didn't arrive
    during the observer, so the search ends there.
    """
    # Looked up, because Celery is optional.
    billiard = sys.modules.get("billiard.exceptions")
    celery_limit: type[Exception] = getattr(billiard, "SoftTimeLimitExceeded", JobTimeout)
    seen = {id(already_handling)}
    current: BaseException | None = error
    while current is not None and id(current) not in seen:
        if isinstance(current, (JobTimeout, celery_limit)):
            raise current
        seen.add(id(current))
        current = current.__context__


def _has_broken_transaction() -> bool:
    return any(
        wrapper.needs_rollback or _is_aborted(wrapper.connection)
        for wrapper in connections.all(initialized_only=True)
    )


def _is_aborted(connection: object) -> bool:
    # The project's other databases may have other drivers.
    status = getattr(getattr(connection, "pgconn", None), "transaction_status", None)
    return status == TransactionStatus.INERROR
