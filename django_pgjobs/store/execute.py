"""Execute a statement on a Django connection or on a raw psycopg one.

Producers and the admin pass Django's connection, so that a statement joins the
transaction that is open there; workers and maintenance pass their own psycopg
connections. Nothing else knows the difference.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from hashlib import sha256
from typing import Any, NewType, Protocol, TypeVar, cast

import psycopg
from django.db import transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.pq import TransactionStatus

from ..adapters.psycopg import KEPT_CURSORS, forget_parameters
from .cached_plans import choose_call
from .connections.bounded import BoundedConnection
from .connections.execute_wrappers import single_statements
from .connections.failures import noting_failure
from .connections.hidden_values import using_cursor_class
from .connections.placeholders import NumberedCursor
from .connections.stateless import execute_together
from .sql import read_all, statement
from .sql.envelopes import if_changed, without_columns

JobId = NewType("JobId", int)
FenceToken = NewType("FenceToken", int)
WorkerId = NewType("WorkerId", str)

Row = TypeVar("Row")

#: The name of a statement, and its parameters.
Call = tuple[str, Mapping[str, Any]]

#: A function like ``run``, which may send further statements in the same round trip.
Send = Callable[[Any, str, Mapping[str, Any]], list[tuple[Any, ...]]]


def read_statements() -> None:
    """Load every statement into memory, for a long-lived process. See ``sql.read_all``."""
    read_all()


class Executor(Protocol):
    """A Django connection or a psycopg connection."""

    def cursor(self) -> Any: ...


@dataclasses.dataclass(slots=True)
class LastResult:
    """The rows that ``poll`` last received for a statement, as JSON."""

    text: str = "[]"


def open_transaction(connection: Executor) -> AbstractContextManager[Any]:
    """Return a context manager: a transaction, or a savepoint where one is open."""
    # This includes django.db.connection, which is only a proxy.
    if alias := getattr(connection, "alias", None):
        return transaction.atomic(using=str(alias))
    return cast("psycopg.Connection[Any]", connection).transaction()


def protect_transaction(connection: Executor) -> AbstractContextManager[Any]:
    """Return a savepoint for a statement that may fail, if the caller has a transaction open.

    Otherwise it opens none, because a pooler in statement mode refuses transactions.
    """
    return open_transaction(connection) if is_in_transaction(connection) else nullcontext()


def is_in_transaction(connection: Executor) -> bool:
    """Return whether the connection's next statement would be part of a longer transaction."""
    if hasattr(connection, "alias"):
        return not cast("BaseDatabaseWrapper", connection).get_autocommit()
    raw = cast("psycopg.Connection[Any]", connection)
    return not raw.autocommit or raw.info.transaction_status != TransactionStatus.IDLE


def run(
    connection: Executor,
    name: str,
    params: Mapping[str, Any],
    *,
    binary: bool = False,
    cursor_class: type[NumberedCursor] = NumberedCursor,
) -> list[tuple[Any, ...]]:
    """Execute the statement ``name`` and return its rows as tuples.

    ``binary`` uses the faster wire format on a direct session. It doesn't support enum columns.
    ``cursor_class`` applies to Django's connections.
    """
    # Exactly this class is a worker's or maintenance's connection with its own server session. It
    # keeps a cursor for each statement. Its subclasses are the connections through a pooler.
    if type(connection) is BoundedConnection:
        reused_cursor = connection.idle_cursors.pop(name, None) or NumberedCursor(connection)
        result = reused_cursor.execute(statement(name), params, binary=binary).fetchall()
        connection.idle_cursors[name] = reused_cursor
        return result
    with noting_failure(connection), open_cursor(connection, cursor_class) as cursor:
        _send(cursor, _text(connection, name, params), params)
        rows: list[tuple[Any, ...]] = cursor.fetchall()
        return rows


def run_insert(connection: Executor, name: str, params: Mapping[str, Any]) -> tuple[Any, ...]:
    """Like ``run``, for the statement of a single enqueue. Return its only row.

    A Django connection keeps psycopg's cursor, because a new one would look up the adapters of the
    values again. The cursor holds on to the row, so that must not contain job arguments.
    """
    if not (isinstance(connection, BaseDatabaseWrapper) and KEPT_CURSORS.holds):
        return run(connection, name, params)[0]
    idle_cursors = vars(connection).setdefault("pgjobs_idle_cursors", {})
    # The adapters depend on the time zone, which tests change.
    key = name, connection.timezone, connection.timezone_name
    kept = idle_cursors.pop(key, None)

    def find_cursor(session: psycopg.Connection[Any], **options: Any) -> Any:
        nonlocal kept
        if kept is None or kept.connection is not session or kept.closed:
            kept = NumberedCursor(session, **options)
        return kept

    with noting_failure(connection):
        # Django still checks and wraps the cursor each time.
        with using_cursor_class(connection, find_cursor):
            cursor = connection.cursor()
        _send(cursor, statement(name), params)
        row: tuple[Any, ...] = cursor.fetchone()
    if kept is not None:
        forget_parameters(kept)
        idle_cursors[key] = kept
    return row


def run_together(connection: psycopg.Connection[Any], *calls: Call) -> list[list[tuple[Any, ...]]]:
    """Execute statements in one transaction and one round trip, and return the rows of each.

    Each takes its snapshot after the previous one has ended, and so has got its locks.
    """
    return execute_together(connection, [(statement(name), params) for name, params in calls])


def fetch_rows(
    connection: Executor, name: str, params: Mapping[str, Any], row_type: type[Row]
) -> list[Row]:
    """Execute the statement ``name`` and return its rows as ``row_type``.

    Columns are matched with the fields of ``row_type`` by name, so a reordered
    column cannot end up in the wrong field.

    Raises:
        TypeError: the columns are not the fields of ``row_type``.
    """
    # Inside ``expecting_no_rows``, this has the statements that returned no rows last time.
    empty_statements = (
        connection.empty_statements if isinstance(connection, BoundedConnection) else None
    )
    with noting_failure(connection), open_cursor(connection) as cursor:
        if empty_statements is not None and name in empty_statements:
            # Only ask whether there are rows now. If so, run the full statement below.
            _send(cursor, without_columns(statement(name)), params)
            if cursor.rowcount == 0:
                return []
            empty_statements.remove(name)
        _send(cursor, _text(connection, name, params), params)
        if empty_statements is not None and cursor.rowcount == 0:
            empty_statements.add(name)
        names = tuple(column[0] for column in cursor.description)
        if names == _fields(row_type):
            return [row_type(*row) for row in cursor.fetchall()]
        return [row_type(**dict(zip(names, row, strict=True))) for row in cursor.fetchall()]


@contextmanager
def expecting_no_rows(connection: psycopg.Connection[Any], empty: set[str]) -> Iterator[None]:
    """Save network traffic in a read-only block that runs repeatedly.

    ``empty`` collects the names of the statements that returned no rows. Pass the same set each
    time. ``fetch_rows`` first runs those statements without their columns, which shortens the
    response. So a statement runs twice only when it begins to have rows.
    """
    bounded = cast(BoundedConnection, connection)
    bounded.empty_statements = empty
    try:
        yield
    finally:
        bounded.empty_statements = None


def poll(connection: Executor, name: str, last: LastResult) -> list[tuple[Any, ...]]:
    """Like ``run``, but the server sends the rows only if they differ from ``last``.

    The statement must only read, have no parameters, and return types that JSON has.
    """
    digest = sha256(last.text.encode()).digest()
    with noting_failure(connection), open_cursor(connection) as cursor:
        _send(cursor, if_changed(statement(name)), {"digest": digest})
        if changed := cursor.fetchone():
            (last.text,) = changed
    return [tuple(row.values()) for row in json.loads(last.text)]


def fetch_row(
    connection: Executor, name: str, params: Mapping[str, Any], row_type: type[Row]
) -> Row:
    """Like ``fetch_rows``, for a statement that always returns one row."""
    (row,) = fetch_rows(connection, name, params, row_type)
    return row


def fetch_values(connection: Executor, name: str, params: Mapping[str, Any]) -> list[Any]:
    """Execute the statement ``name`` and return its only column."""
    return [value for (value,) in run(connection, name, params)]


def fetch_value(connection: Executor, name: str, params: Mapping[str, Any]) -> Any:
    """Execute the statement ``name`` and return the only column of its only row."""
    ((value,),) = run(connection, name, params)
    return value


def execute(connection: Executor, name: str, params: Mapping[str, Any]) -> None:
    """Execute the statement ``name`` without reading its result."""
    with noting_failure(connection), open_cursor(connection) as cursor:
        _send(cursor, _text(connection, name, params), params)


def execute_alone(connection: Executor, command: str) -> None:
    """Execute a command without parameters. Some, like ``SET TRANSACTION``, must come first."""
    with connection.cursor() as cursor:
        _send(cursor, command, None)


def _text(connection: Executor, name: str, params: Mapping[str, Any]) -> str:
    """Return a statement or the call of its cached plan. An executor may choose that itself."""
    if isinstance(connection, BaseDatabaseWrapper):
        return choose_call(connection, name, params) or statement(name)
    text: str = getattr(connection, "statement", statement)(name)
    return text


def _send(cursor: Any, text: str, params: Mapping[str, Any] | None) -> None:
    """Execute ``text``, and keep the project's execute wrappers from adding statements to it."""
    # Only Django's cursors have ``db``, which is their connection.
    wrapper = getattr(cursor, "db", None)
    if wrapper is None or not wrapper.execute_wrappers:
        cursor.execute(text, params)
        return
    with single_statements(wrapper, lambda sql: isinstance(sql, str) and text in sql):
        cursor.execute(text, params)


def open_cursor(connection: Executor, cursor_class: type[NumberedCursor] = NumberedCursor) -> Any:
    """Return a cursor that binds values on the server, except through a pooler."""
    # A NumberedCursor sends $1, $2 and so on in the text, and the values separately.
    if type(connection) is BoundedConnection:
        return NumberedCursor(connection)
    if isinstance(connection, BaseDatabaseWrapper):
        with using_cursor_class(connection, cursor_class):
            return connection.cursor()
    return connection.cursor()


def _fields(row_type: type[Any]) -> tuple[str, ...]:
    return tuple(field.name for field in dataclasses.fields(row_type))
