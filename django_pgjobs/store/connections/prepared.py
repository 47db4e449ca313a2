"""Prepared statements on Django's connections, where no pooler is in between.

Django prepares nothing, since a pooler in transaction mode may send the next execution to another
server session, where the statement does not exist. But parsing and planning are most of what one
INSERT costs the server. So a connection that enqueues again and again keeps the plan, if it is
found to be direct: a pooler gives its clients a process id of its own, not the server's.

Where somebody observes Django's cursors, as its log of queries, Debug Toolbar and tracing do, they
are used, and nothing is prepared. Nor where the project itself sets ``prepare_threshold`` to None:
once psycopg has prepared a statement, it drops all those of the session at a rollback.
"""

from __future__ import annotations

import threading
from typing import Any, Final, Self
from weakref import WeakKeyDictionary

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.postgresql.base import Cursor, ServerBindingCursor
from psycopg.errors import InvalidSqlStatementName
from psycopg.pq import TransactionStatus

from ..execute import Executor, cursor_of
from ..monitoring.server import read_backend
from .placeholders import NumberedCursor

#: Statements of a connection before it is asked whether it is direct, as in psycopg's own default.
#: Where each request has a connection of its own, that question would cost more than it saves.
PREPARE_AFTER: Final = 5

_MAY_NOT_PREPARE: Final = -1

#: Statements so far of each connection.
_executed: WeakKeyDictionary[psycopg.Connection[Any], int] = WeakKeyDictionary()

#: The cursor that each thread has used last.
_kept = threading.local()


class PreparedCursor(NumberedCursor):
    """Prepares what it executes, though Django has switched that off for the connection."""

    def execute(self, query: Any, params: Any = None, **options: Any) -> Self:
        """As in psycopg.

        Raises:
            InvalidSqlStatementName: a DISCARD ALL has removed the statement, and a transaction is
                open. It happens once.
        """
        connection = self.connection
        # For this moment only: the project's own queries stay unprepared.
        threshold, connection.prepare_threshold = connection.prepare_threshold, 0
        try:
            return super().execute(query, params, **options, prepare=True)
        except InvalidSqlStatementName:
            _executed[connection] = _MAY_NOT_PREPARE
            if connection.info.transaction_status != TransactionStatus.IDLE:
                raise
        finally:
            connection.prepare_threshold = threshold
        return super().execute(query, params, **options, prepare=False)

    def close(self) -> None:
        """Keep the cursor for this thread's next statement, instead of closing it."""
        _kept.cursor = self


def preparing_cursor(connection: Executor) -> Any:
    """Return a cursor that prepares what it executes, if that is worth while and safe."""
    if isinstance(connection, BaseDatabaseWrapper) and not connection.queries_logged:
        connection.close_if_health_check_failed()
        connection.ensure_connection()
        if _should_prepare(connection):
            connection.validate_thread_sharing()
            return connection.make_cursor(_kept_cursor(connection.connection))
    return cursor_of(connection)


def _kept_cursor(connection: psycopg.Connection[Any]) -> Any:
    """Return this thread's cursor: a new one would look up the adapter of each value again."""
    # Taken away while it is in use: a wrapper around the query may enqueue, too.
    cursor = vars(_kept).pop("cursor", None)
    if cursor is None or cursor.connection is not connection:
        cursor = PreparedCursor(connection)
        # Results are read faster than from text.
        cursor.format = psycopg.pq.Format.BINARY
    return cursor


def _should_prepare(wrapper: BaseDatabaseWrapper) -> bool:
    connection = wrapper.connection
    executed = _executed.get(connection, 0)
    if executed > PREPARE_AFTER:
        return True
    if executed == _MAY_NOT_PREPARE:
        return False
    if executed == PREPARE_AFTER and not _may_prepare(wrapper):
        _executed[connection] = _MAY_NOT_PREPARE
        return False
    _executed[connection] = executed + 1
    return executed == PREPARE_AFTER


def _may_prepare(wrapper: BaseDatabaseWrapper) -> bool:
    connection = wrapper.connection
    # Django's own tests leave the method itself behind in the instance.
    is_observed = getattr(wrapper.cursor, "__func__", None) is not type(wrapper).cursor
    if is_observed or connection.cursor_factory not in {Cursor, ServerBindingCursor}:
        return False
    if wrapper.settings_dict["OPTIONS"].get("prepare_threshold", 0) is None:
        return False
    with wrapper.wrap_database_errors:
        # Not by a cursor of Django's: nobody expects this among the queries of his view.
        return read_backend(connection) == int(connection.info.backend_pid)
