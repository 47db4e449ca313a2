"""Outages: which errors mean that the database is unavailable for now, and which may pass.

The classification takes psycopg's errors and Django's wrappers of them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from traceback import walk_tb
from typing import Final

import psycopg
from django import db
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.utils import DatabaseErrorWrapper

from ...adapters.psycopg import has_ended_connection

#: Seconds to wait for the database during an outage, in order to record finished work.
LONGEST_OUTAGE: Final = 600.0

#: SQLSTATEs and their prefixes.
_UNAVAILABLE: Final = (
    "08",  # the connection failed, or a pooler has no server
    "25006",  # a standby, or a read-only period
    "53000",  # insufficient resources
    "53100",  # the disk is full
    "53200",  # out of memory
    "53300",  # no free connections
    "57P",  # the server is shutting down or starting, or has ended the session
    "58",  # the server's storage failed
)

#: These timeouts end the session, but because its own transaction was idle or took too long.
_TRANSACTION_TIMEOUTS: Final = ("25P03", "25P04")

#: A standby refuses some statements with a SQLSTATE that usually means a permanent error. Messages
#: are translated, so these are told apart by the function of the server that raises them.
_REFUSED_BY_STANDBY: Final = {
    ("0A000", "get_relation_info"),  # reading an unlogged table
    ("0A000", "GetSerializableTransactionSnapshot"),  # SERIALIZABLE as the default
    ("0A000", "call_enum_check_hook"),  # BEGIN ISOLATION LEVEL SERIALIZABLE
    ("55000", "LockAcquireExtended"),  # locking a table
    ("XX000", "GetNewTransactionId"),
}

#: The signs that a pooler has changed to transaction mode under an open connection.
LOST_STATE: Final = (
    psycopg.errors.InvalidSqlStatementName,
    psycopg.errors.DuplicatePreparedStatement,
)

_TRANSIENT: Final = (
    *LOST_STATE,
    psycopg.OperationalError,  # timeouts, deadlocks, serialization failures
    psycopg.errors.CheckViolation,  # a partition was just attached
    psycopg.errors.UndefinedTable,  # a partition was just dropped, or migrations are running
    psycopg.errors.InsufficientPrivilege,  # grants are being changed
)


def is_unavailable(error: BaseException) -> bool:
    """Return whether the error is about the state of the server, and not about the statement.

    The statement may have been committed. Retry on a new connection, to reach a new primary.
    """
    error = _unwrapped(error)
    if not isinstance(error, psycopg.Error):
        return isinstance(error, db.OperationalError | db.InterfaceError)
    if error.sqlstate is None:
        return isinstance(error, psycopg.OperationalError | psycopg.InterfaceError)
    return (
        error.sqlstate.startswith(_UNAVAILABLE)
        or (has_ended_connection(error) and error.sqlstate not in _TRANSACTION_TIMEOUTS)
        or (error.sqlstate, error.diag.source_function) in _REFUSED_BY_STANDBY
        # Servers that are derived from PostgreSQL have other functions.
        or (error.sqlstate == "0A000" and "during recovery" in str(error))
    )


def is_transient(error: BaseException) -> bool:
    """Return whether one of our statements may succeed later: after an outage or a conflict."""
    cause = _unwrapped(error)
    has_timed_out = getattr(cause, "sqlstate", None) in _TRANSACTION_TIMEOUTS
    return is_unavailable(error) or has_timed_out or isinstance(cause, _TRANSIENT)


@contextmanager
def outages_as_operational() -> Iterator[None]:
    """Raise every outage as an ``OperationalError``, of Django or of psycopg like the original."""
    try:
        yield
    except (db.Error, psycopg.Error) as error:
        error_class = (
            db.OperationalError if isinstance(error, db.Error) else psycopg.OperationalError
        )
        if isinstance(error, error_class) or not is_unavailable(error):
            raise
        raise error_class(*error.args) from error


def close_if_broken(connection: BaseDatabaseWrapper) -> None:
    """Close a Django connection that a restart has broken, so that the next query opens another.

    Django does that only between requests. A connection that may be in a transaction stays, or
    its caller would commit without the lost statements.
    """
    is_between_transactions = connection.autocommit and not connection.in_atomic_block
    if connection.connection and is_between_transactions and not connection.is_usable():
        connection.close()


def find_failed_connection(error: BaseException) -> BaseDatabaseWrapper | None:
    """Return the Django connection that raised an error, which only the traceback shows."""
    for frame, _ in walk_tb(error.__traceback__):
        if frame.f_code is DatabaseErrorWrapper.__exit__.__code__:
            for value in getattr(frame.f_locals.get("self"), "__dict__", {}).values():
                if isinstance(value, BaseDatabaseWrapper):
                    return value
            break
    return None


def failed_to_connect(error: BaseException) -> bool:
    """Return whether Django raised an error while connecting, before it sent the statement."""
    frames = walk_tb(error.__traceback__)
    return any(frame.f_code.co_name == "ensure_connection" for frame, _ in frames)


def _unwrapped(error: BaseException) -> BaseException:
    while isinstance(error, db.Error) and error.__cause__ is not None:
        error = error.__cause__
    return error
