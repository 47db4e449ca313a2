"""Stateless connections, for PgBouncer and other poolers.

A pooler may assign a server session to a client for one transaction at a time. So each statement
is sent together with the settings that it needs, as

::

    SET TRANSACTION ISOLATION LEVEL READ COMMITTED; settings of this transaction; statement

in one message of the simple protocol. Nothing is prepared, nothing is set for longer than the
transaction. See https://www.pgbouncer.org/features.html#sql-feature-map-for-pooling-modes

The server runs such a message as one implicit transaction. With BEGIN, an error would leave the
transaction open, and a pooler in statement mode would close the connection.

psycopg's pipeline would also take one round trip, but it sends a Flush after its Sync. If that
reaches PgBouncer after the server session was released, the client is assigned another one and
holds it until its next statement, because a Flush has no response that would release it.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache
from typing import Any, Final, Self, cast

import psycopg
from psycopg import errors
from psycopg.pq import TransactionStatus

from ..sql.plans import PREFIX, function_calls
from .bounded import BoundedConnection
from .hidden_values import HideErrorDetails, details_hidden
from .pipelines import Statement, can_pipeline, execute_pipelined

logger = logging.getLogger("django_pgjobs")

Params = Mapping[str, Any] | Sequence[Any] | None

_ISOLATION: Final = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"

#: A transaction that only reads never gets a serialization failure at this level.
SET_SNAPSHOT: Final = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY"

#: The index of the first statement's result, after those of the isolation level and the settings.
_FIRST_RESULT: Final = 2

#: The errors of a function with a cached plan, after which the plain statement may still work.
UNUSABLE_FUNCTION: Final = (errors.UndefinedFunction, errors.InsufficientPrivilege)


class StatelessCursor(HideErrorDetails, psycopg.ClientCursor[Any]):
    """Sends a statement outside a transaction as a transaction of its own, in one message."""

    def execute(self, query: Any, params: Params = None, **options: Any) -> Self:
        """As in psycopg."""
        if self.connection.info.transaction_status != TransactionStatus.IDLE:
            return super().execute(query, params, **options)
        return self.execute_together([(query, params)]).set_result(_FIRST_RESULT)

    def execute_together(self, statements: Sequence[tuple[Any, Params]]) -> Self:
        """Execute statements in one transaction; their results start at ``_FIRST_RESULT``."""
        connection = cast("StatelessConnection", self.connection)
        # A stateless connection can't prepare statements. So the frequent ones are replaced by
        # calls of PL/pgSQL functions with the same SQL, whose plans the server caches.
        calls = [(_call_for(query), params) for query, params in statements]
        has_function = calls != list(statements)
        if not (connection.calls_functions and has_function):
            return self._send(connection, statements)
        try:
            return self._send(connection, calls)
        except UNUSABLE_FUNCTION as error:
            sqlstate = error.sqlstate
        # A function is missing or forbidden. Nothing was committed, so send the plain statements.
        # Stop using the functions only if that works, because otherwise they were not the cause.
        self._send(connection, statements)
        connection.calls_functions = False
        warn_of_unusable_function(connection.info.dbname, sqlstate)
        return self

    def _send(
        self, connection: StatelessConnection, statements: Sequence[tuple[Any, Params]]
    ) -> Self:
        settings = settings_statement(connection.settings, is_local=True)
        bound = [self.mogrify(*statement) for statement in (settings, *statements)]
        # A statement may end with a comment.
        return super().execute("\n;".join([_ISOLATION, *bound]).encode())


class StatelessConnection(BoundedConnection):
    """A connection on which each statement is a transaction of its own, settings included.

    Attributes:
        settings: the server parameters that are set in each transaction.
        calls_functions: whether it uses the cached plans of store/sql/plans.py.
    """

    settings: dict[str, str]
    calls_functions = True

    @contextmanager
    def transaction(
        self, savepoint_name: str | None = None, force_rollback: bool = False
    ) -> Iterator[psycopg.Transaction]:
        """As in psycopg, with the settings."""
        with super().transaction(savepoint_name, force_rollback) as transaction:
            self.execute(*settings_statement(self.settings, is_local=True))
            yield transaction

    @contextmanager
    def snapshot(self) -> Iterator[None]:
        """Open a read-only transaction at REPEATABLE READ, with the settings."""
        with super().transaction():
            # The isolation level can't be changed after a query, such as the one for the settings.
            self.execute(SET_SNAPSHOT)
            self.execute(*settings_statement(self.settings, is_local=True))
            yield


class ListeningConnection(StatelessConnection):
    """A stateless connection that may LISTEN, because its pooler resets the session afterward."""


def may_listen(connection: psycopg.Connection[Any]) -> bool:
    """Return whether LISTEN works on a connection, and reaches no other client."""
    return isinstance(connection, ListeningConnection) or not is_stateless(connection)


def is_stateless(connection: psycopg.Connection[Any]) -> bool:
    """Return whether other clients may get a connection's session, with any state left in it."""
    return isinstance(connection, StatelessConnection)


def literal_cursor(connection: psycopg.Connection[Any]) -> psycopg.ClientCursor[Any]:
    """Return a cursor that sends values as literals, with the connection's role and timeouts.

    With parameters, the session's generic plan would lock every partition of a table.
    """
    cursor_class = StatelessCursor if is_stateless(connection) else psycopg.ClientCursor
    return cursor_class(connection)


def execute_together(
    connection: psycopg.Connection[Any], statements: Sequence[Statement]
) -> list[list[tuple[Any, ...]]]:
    """Execute statements in one transaction; return the rows of each.

    Each takes its own snapshot after the previous one has finished. They are sent in one write,
    unless the caller has opened the transaction, or libpq is older than 14 and has no pipelines.

    Args:
        connection: in autocommit mode, or in a transaction.
        statements: SQL and its parameters.

    Raises:
        psycopg.Error: one failed; all are rolled back.
    """
    if connection.info.transaction_status == TransactionStatus.INTRANS:
        return _execute_each(connection, statements)
    if isinstance(connection, StatelessConnection):
        cursor = cast(StatelessCursor, connection.cursor())
        cursor.execute_together(statements)
        indexes = range(_FIRST_RESULT, _FIRST_RESULT + len(statements))
        return [cursor.set_result(index).fetchall() for index in indexes]
    if can_pipeline():
        return execute_pipelined(connection, statements)
    # If the client freezes in between, idle_in_transaction_session_timeout releases its locks.
    with details_hidden(), connection.transaction():
        return _execute_each(connection, statements)


@cache
def warn_of_unusable_function(database: str, sqlstate: str | None) -> None:
    """Log once how to get the cached plans back."""
    grant = f"Grant EXECUTE on the functions {PREFIX}* to this process's database role"
    logger.warning(
        "Cached plans are unavailable in database %r, so jobs use more of the server's CPU. "
        "%s, then restart the process.",
        database,
        "Run manage.py migrate" if sqlstate == errors.UndefinedFunction.sqlstate else grant,
    )


def _call_for(query: Any) -> Any:
    """Return the call of the function that caches this query's plan, or else the query itself."""
    return function_calls().get(query, query) if isinstance(query, str) else query


def _execute_each(
    connection: psycopg.Connection[Any], statements: Sequence[Statement]
) -> list[list[tuple[Any, ...]]]:
    return [connection.cursor().execute(*command).fetchall() for command in statements]


def settings_statement(settings: Mapping[str, str], *, is_local: bool) -> tuple[bytes, Params]:
    """Return a statement that sets server parameters, for the transaction or for the session."""
    calls = ", ".join(f"set_config(%s, %s, {is_local})" for _ in settings)
    # FOR UPDATE keeps a read/write-splitting proxy from sending this to a standby.
    # One short column, because behind a pooler this result precedes that of every statement.
    query = f"SELECT num_nulls({calls}) AS n FOR UPDATE"
    names_and_values = [text for setting in settings.items() for text in setting]
    return query.encode(), names_and_values
