"""The connection of a test, for the statements of workers and maintenance."""

from __future__ import annotations

from hashlib import blake2b
from typing import Any, Self

import psycopg
from django.db import connections

from ..conf import get_shards
from ..store.connections.placeholders import numbered
from ..store.connections.sessions import Session


class CallersSession(Session):
    """The connection that the caller has in Django, for the statements of a worker."""

    def __init__(self, alias: str) -> None:
        super().__init__(alias, "run_jobs")
        # Connects, and fails where a test may not use the database.
        with connections[alias].cursor():
            self._lent: Any = _LentConnection(
                connections[alias].connection, keeps_state=get_shards()[alias].settings.keeps_state
            )

    @property
    def connection(self) -> psycopg.Connection[Any]:
        """The connection, with as much of its interface as statements need."""
        connection: psycopg.Connection[Any] = self._lent
        return connection

    def note_error(self, error: psycopg.Error) -> None:
        """Fail the test."""
        raise error


class _LentConnection:
    """Executes statements past Django's cursors: who counts queries counts those of handlers."""

    def __init__(self, connection: psycopg.Connection[Any], *, keeps_state: bool) -> None:
        self._connection = connection
        self._keeps_state = keeps_state
        self.info = connection.info
        self.transaction = connection.transaction

    def cursor(self) -> psycopg.Cursor[Any]:
        """Return a cursor."""
        kind = _PreparingCursor if self._keeps_state else psycopg.ClientCursor
        return kind(self._connection)


class _PreparingCursor(psycopg.ClientCursor[Any]):
    """Prepares each statement once for all tests: planning takes most of the time.

    psycopg would prepare them anew in each test, since it drops what is prepared at a rollback.
    """

    def execute(self, query: Any, params: Any = None, **options: Any) -> Self:
        """As in psycopg, with ``query`` a text and ``params`` a mapping."""
        text, names = numbered(query)
        name = f"pgjobs_{blake2b(text, digest_size=8).hexdigest()}"
        # Asked each time: once enqueues are prepared, psycopg drops all statements of the session
        # at any rollback, also at that of a handler.
        super().execute("SELECT FROM pg_prepared_statements WHERE name = %s", [name])
        if not self.rowcount:
            super().execute(f"PREPARE {name} AS ".encode() + text)
        values = f" ({', '.join(['%s'] * len(names))})" if names else ""
        return super().execute(f"EXECUTE {name}{values}".encode(), [params[n] for n in names])
