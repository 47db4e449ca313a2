"""Pipelining: send several statements to the server in one write, as one transaction.

psycopg's pipeline sends each statement as soon as it is queued, so the server takes the first
one's locks before the rest arrive. If the client freezes then, the locks are held forever: no
server timeout runs between two messages of a pipeline. So this module uses libpq's pipeline, which
buffers up to 8 kB: https://www.postgresql.org/docs/current/libpq-pipeline-mode.html
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from typing import Any, Final, Self

import psycopg
from psycopg import errors
from psycopg.adapt import PyFormat, Transformer
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGconn, PGresult

from ...adapters.psycopg import PIPELINES, error_from_result, note_if_broken, run_pipeline
from .bounded import BoundedConnection
from .hidden_values import hide_details
from .placeholders import NumberedCursor, numbered

Statement = tuple[str, Mapping[str, Any]]

_numbers: Final = count(1)


def can_pipeline() -> bool:
    """Return whether this module works with the installed libpq and psycopg."""
    # ``PIPELINES.holds`` says that the private APIs of psycopg that we use work as expected.
    return psycopg.capabilities.has_pipeline() and PIPELINES.holds


class PrefacedCursor(NumberedCursor):
    """Sends the commands in ``preface`` together with a statement. Read it with ``fetchall``."""

    preface: Sequence[str] = ()

    def execute(self, query: Any, params: Any = None, **options: Any) -> Self:
        """As in psycopg, except that it never begins a transaction."""
        if not isinstance(params, Mapping):
            return super().execute(query, params, **options)
        commands: list[Statement] = [(command, {}) for command in self.preface]
        self._last_rows = execute_pipelined(self.connection, [*commands, (query, params)])[-1]
        return self

    def fetchall(self) -> list[Any]:
        """Return the rows of the statement."""
        return self._last_rows


def execute_pipelined(
    connection: psycopg.Connection[Any], statements: Sequence[Statement]
) -> list[list[tuple[Any, ...]]]:
    """Execute statements in the open transaction or an implicit one; return the rows of each.

    Raises:
        psycopg.Error: one failed, and all are rolled back; or the connection broke, and is closed.
    """
    # Prepare statements only on our own connections, which list them in ``pipelined``.
    if not isinstance(connection, BoundedConnection):
        return _execute(connection, statements, {}, prepares=False)
    try:
        return _execute(connection, statements, connection.pipelined, prepares=True)
    except errors.InvalidSqlStatementName:
        # psycopg deallocates all prepared statements after a rollback.
        connection.pipelined.clear()
        return _execute(connection, statements, connection.pipelined, prepares=True)


def _execute(
    connection: psycopg.Connection[Any],
    statements: Sequence[Statement],
    prepared: dict[tuple[bytes, Any], bytes],
    *,
    prepares: bool,
) -> list[list[tuple[Any, ...]]]:
    """Send the statements as one pipeline, and return the rows of each.

    ``prepared`` has the names of the statements that this session has prepared, by SQL and
    parameter types. With ``prepares``, the other statements are prepared too, and added to it.
    """
    bound = [_BoundStatement(connection, query, params) for query, params in statements]
    new_names = {
        statement.key: b"pgjobs_%d" % next(_numbers)
        for statement in bound
        if prepares and statement.key not in prepared
    }
    results = run_pipeline(
        connection, lambda libpq: _send(libpq, bound, new_names, prepared | new_names)
    )
    # The results of the PREPAREs come first, followed by those of the statements. Remember each
    # PREPARE that succeeded, even if a later statement failed.
    prepared |= {
        key: name
        for (key, name), result in zip(new_names.items(), results, strict=False)
        if result.status == ExecStatus.COMMAND_OK
    }
    for result in results:
        if result.status == ExecStatus.FATAL_ERROR:
            error = error_from_result(result, connection.info.encoding)
            hide_details(error)
            note_if_broken(connection, error)
            raise error
    return [
        statement.rows(result)
        for statement, result in zip(bound, results[len(new_names) :], strict=True)
    ]


class _BoundStatement:
    """A statement with its values as libpq takes them."""

    def __init__(
        self, connection: psycopg.Connection[Any], query: str, params: Mapping[str, Any]
    ) -> None:
        self.text, names = numbered(query)
        self._adapters = Transformer(connection)
        values = [params[name] for name in names]
        self.values = self._adapters.dump_sequence(values, [PyFormat.AUTO] * len(values))
        self.types = self._adapters.types
        self.formats = self._adapters.formats
        self.key = (self.text, self.types)

    def rows(self, result: PGresult) -> list[tuple[Any, ...]]:
        self._adapters.set_pgresult(result)
        return self._adapters.load_rows(0, result.ntuples, tuple)


def _send(
    libpq: PGconn,
    bound: Sequence[_BoundStatement],
    new_names: Mapping[tuple[bytes, Any], bytes],
    names: Mapping[tuple[bytes, Any], bytes],
) -> None:
    """Queue the pipeline: prepare the new statements, execute all, then Sync."""
    libpq.enter_pipeline_mode()
    for (text, types), name in new_names.items():
        libpq.send_prepare(name, text, types)
    for statement in bound:
        if statement.key in names:
            libpq.send_query_prepared(names[statement.key], statement.values, statement.formats)
        else:
            libpq.send_query_params(
                statement.text, statement.values, statement.types, statement.formats
            )
    libpq.pipeline_sync()
