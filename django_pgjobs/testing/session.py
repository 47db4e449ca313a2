"""Run the statements of workers and maintenance on the test's own connection."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import blake2b
from typing import Any, Final, Self
from weakref import WeakKeyDictionary

import psycopg
from django.conf import settings
from django.db import connections
from psycopg.types.datetime import TimestamptzLoader

from ..conf import get_shards
from ..store.connections.intervals import IntervalLoader
from ..store.connections.placeholders import numbered
from ..store.connections.poolers import is_direct
from ..store.connections.sessions import Session
from .frozen_clock import on_frozen_clock

#: The OID of the type ``job_status``, and the start of each prepared statement by its name.
_LIST_PREPARED: Final = """
    SELECT to_regtype('job_status')::oid,
        (SELECT json_object_agg(name, left(statement, 60))::text FROM pg_prepared_statements)
"""

#: Both are null if the table isn't on the search path.
_READ_ACCESS: Final = """
    SELECT has_column_privilege(to_regclass('jobs_active'), 'fence_token', 'SELECT'),
        has_column_privilege(to_regclass('jobs_active'), 'progress', 'UPDATE')
            AND NOT current_setting('transaction_read_only')::boolean
"""

#: The start of each prepared statement, by connection and name. Sessions may share a connection.
_starts: Final[WeakKeyDictionary[psycopg.Connection[Any], dict[str, str]]] = WeakKeyDictionary()


class CallersSession(Session):
    """A worker session that uses the caller's Django connection."""

    def __init__(self, alias: str) -> None:
        super().__init__(alias, "run_jobs")
        # This connects, and fails if the test isn't allowed to use the database.
        with connections[alias].cursor():
            connection_in_use = connections[alias].connection
            keeps_state = get_shards()[alias].settings.keeps_state and is_direct(connection_in_use)
            self._proxy: Any = _DjangoConnectionProxy(connection_in_use, keeps_state=keeps_state)

    @property
    def connection(self) -> psycopg.Connection[Any]:
        """The connection. It supports only what our statements need."""
        connection: psycopg.Connection[Any] = self._proxy
        return connection

    @contextmanager
    def lend(self) -> Iterator[None]:
        """Mark the block that runs a handler, which may drop the prepared statements."""
        prepared = self._proxy.prepared
        prepared.is_lent = True
        try:
            yield
        finally:
            prepared.is_lent = False
            prepared.is_known = False

    def count_unfinished(self) -> int:
        """Return the number of unfinished jobs."""
        return self._count("SELECT count(*) FROM jobs_active")

    def count_blocked(self) -> int:
        """Return the number of jobs that are blocked at a gate."""
        return self._count("SELECT count(*) FROM jobs_active WHERE held_by IS NOT NULL")

    def read_access(self) -> tuple[bool, bool]:
        """Return whether the connection can read running jobs right now, and update them.

        A handler may have changed its role or search path, or made its transaction read-only.
        Just trying the statement in a savepoint is unsafe, because that could overlap with a
        savepoint in an async handler's ORM thread.
        """
        with self._proxy.cursor() as cursor:
            can_read, can_update = cursor.execute(_READ_ACCESS, {}).fetchone()
        return bool(can_read), bool(can_update)

    def _count(self, query: str) -> int:
        with self._proxy.cursor() as cursor:
            count: int = cursor.execute(query, {}).fetchone()[0]
        return count

    def note_error(self, error: psycopg.Error) -> None:
        """Fail the test."""
        raise error


class _DjangoConnectionProxy:
    """Bypasses Django's cursors, so that a test that counts queries counts only the handlers'."""

    def __init__(self, connection: psycopg.Connection[Any], *, keeps_state: bool) -> None:
        self._connection = connection
        self._keeps_state = keeps_state
        self.prepared = _PreparedStatements(connection)
        self.info = connection.info
        self.transaction = connection.transaction

    @property
    def autocommit(self) -> bool:
        """False while the test has a transaction open."""
        return self._connection.autocommit

    def cursor(self) -> psycopg.Cursor[Any]:
        """Return a cursor."""
        connection = self._connection
        cursor: psycopg.Cursor[Any] = (
            _PreparingCursor(connection, self.prepared)
            if self._keeps_state
            else _Cursor(connection)
        )
        cursor.adapters.register_loader("interval", IntervalLoader)
        if not settings.USE_TZ:
            # Django's loader would drop the time zone, which a worker's own sessions keep.
            cursor.adapters.register_loader("timestamptz", TimestamptzLoader)
        return cursor


class _Cursor(psycopg.ClientCursor[Any]):
    """Follows a frozen clock."""

    def execute(self, query: Any, params: Any = None, **options: Any) -> Self:
        """Execute a query that is a string with named parameters."""
        text: Any
        text, params = on_frozen_clock(query, params)
        return super().execute(text, params, **options)


class _PreparedStatements:
    """Prepares each statement once for all tests, because planning takes most of the time.

    psycopg would prepare them again in each test: it drops its prepared statements on rollback.

    Attributes:
        is_known: Whether the server's list has been read since a handler last ran.
        is_lent: Whether a handler is running.
    """

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self.is_known = False
        self.is_lent = False
        self._connection = connection
        self._type_id: int | None = None
        self._starts = _starts.setdefault(connection, {})

    def prepare(self, text: bytes) -> str:
        """Prepare a statement unless the session has it, and return its name."""
        # If the project has enabled psycopg's prepared statements, any rollback deallocates all of
        # the session's statements.
        if not self.is_known or self.is_lent or self._connection.prepare_threshold is not None:
            ((self._type_id, starts),) = self._execute(_LIST_PREPARED.encode()).fetchall()
            self._starts.clear()
            self._starts.update(json.loads(starts or "{}"))
            self.is_known = True
        name = f"pgjobs_{blake2b(text, digest_size=8).hexdigest()}"
        # PostgreSQL plans again for new tables, but fails if a migration test recreates a type. So
        # the statement includes the type's OID, and is prepared again when that changes.
        start = f"PREPARE {name} /* {self._type_id} */ AS "
        if not self._starts.get(name, "").startswith(start):
            if self._starts.pop(name, None):
                self._execute(f"DEALLOCATE {name}".encode())
            self._execute(start.encode() + text)
            self._starts[name] = start
        return name

    def _execute(self, query: bytes) -> psycopg.Cursor[Any]:
        return psycopg.ClientCursor(self._connection).execute(query)


class _PreparingCursor(psycopg.ClientCursor[Any]):
    """Follows a frozen clock, and executes prepared statements."""

    def __init__(self, connection: psycopg.Connection[Any], prepared: _PreparedStatements) -> None:
        super().__init__(connection)
        self._statements = prepared

    def execute(self, query: Any, params: Any = None, **options: Any) -> Self:
        """Execute a query that is a string with named parameters."""
        query, params = on_frozen_clock(query, params)
        text, names = numbered(query)
        name = self._statements.prepare(text)
        values = f" ({', '.join(['%s'] * len(names))})" if names else ""
        return super().execute(f"EXECUTE {name}{values}".encode(), [params[key] for key in names])
