"""Repeat our own writes on a Django connection until an outage is over."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from time import monotonic, sleep
from typing import TYPE_CHECKING, Final, TypeVar

from django.db import Error
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import errors

from ..conf import get_settings
from ..store.connections.outages import LONGEST_OUTAGE, find_failed_connection, is_unavailable

if TYPE_CHECKING:
    from .context import JobContext

T = TypeVar("T")

_CONFLICTS: Final = (errors.SerializationFailure, errors.DeadlockDetected, errors.LockNotAvailable)


def retry_through_outage(context: JobContext, write: Callable[[], T]) -> T:
    """Like ``retry_write``, for as long as the attempt may still have its lease."""
    return retry_write(write, _outage_pauses(context))


def _outage_pauses(context: JobContext) -> Iterator[float]:
    """Yield the seconds to sleep before each retry, until it is time to give up."""
    started = monotonic()
    lease = get_settings().lease_duration.total_seconds()
    # Retry at once, because often only this connection was lost.
    yield 0.0
    while (waited := monotonic() - started) < LONGEST_OUTAGE:
        # If the handler was told to stop, give up once the worker is shutting down or the lease
        # must have expired. Until then, a cancelled job's finished work is still worth recording.
        if context._stop_reason and (context.is_stopping or waited > lease):
            return
        yield min(0.1 + waited, 1.0)


def retry_write(write: Callable[[], T], pauses: Iterable[float]) -> T:
    """Call ``write``. After an outage or a conflict, call it again after each of the ``pauses``.

    It must be safe to repeat, because a statement can commit and its response be lost. In the
    caller's transaction nothing is retried, because the whole transaction is lost.
    """
    remaining = iter(pauses)
    while True:
        try:
            return write()
        except Error as error:
            connection = find_failed_connection(error)
            if connection is None or is_in_transaction(connection):
                raise
            if is_unavailable(error) and not _has_session_state(connection):
                _disconnect(connection)
            elif not isinstance(error.__cause__, _CONFLICTS):
                raise
            if (pause := next(remaining, None)) is None:
                raise
            # Sleep in the except block, so that a timeout then has the outage as its context.
            sleep(pause)


def is_in_transaction(connection: BaseDatabaseWrapper) -> bool:
    """Return whether a statement would join a transaction. Doesn't connect."""
    is_manual = connection.connection is not None and not connection.autocommit
    return connection.in_atomic_block or is_manual


def _has_session_state(connection: BaseDatabaseWrapper) -> bool:
    """Return whether the handler would go on without its advisory locks or its search_path."""
    # pgjobs_changed_session is the psycopg connection on which such state was set, if any.
    session = connection.connection
    return session is not None and session is getattr(connection, "pgjobs_changed_session", None)


def _disconnect(connection: BaseDatabaseWrapper) -> None:
    if connection.connection is not None:
        # Django's pool would hand out a read-only session again.
        connection.connection.close()
    connection.close()
