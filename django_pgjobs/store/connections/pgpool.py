"""Detect Pgpool-II, whose sessions must never be terminated.

PostgreSQL reports a terminated session as it does a shutdown, so Pgpool-II would fail over.
See https://www.pgpool.net/docs/latest/en/html/restrictions.html
"""

from __future__ import annotations

import socket
from typing import Any, Final

import psycopg

from ..execute import protect_transaction
from .outages import outages_as_operational

#: Follows the job's comment in the queries of a handler behind Pgpool-II. It tells a force stop,
#: which may use a direct connection, not to terminate that session.
PGPOOL_COMMENT: Final = "/* pgpool */"


@outages_as_operational()
def is_pgpool(connection: psycopg.Connection[Any]) -> bool:
    """Return whether a connection leads through Pgpool-II. If not, the server logs an error."""
    try:
        _fetch_first_row(
            connection, "SHOW pool_version /* pgjobs: an error only means no Pgpool-II */"
        )
    except psycopg.errors.UndefinedObject:
        return False
    return True


@outages_as_operational()
def may_be_proxied(connection: psycopg.Connection[Any]) -> bool:
    """Return whether the server sees other ports than the client. This causes no error."""
    with socket.socket(fileno=socket.dup(connection.fileno())) as duplicate:
        address = duplicate.getsockname()
    client_port = address[1] if isinstance(address, tuple) else None
    ports_seen_by_client = (client_port, connection.info.port)
    query = "SELECT inet_client_port(), current_setting('port')::int"
    return _fetch_first_row(connection, query) != ports_seen_by_client


def _fetch_first_row(connection: psycopg.Connection[Any], query: str) -> object:
    # Pgpool-II answers its own commands only in the simple protocol, which this cursor uses.
    with protect_transaction(connection), psycopg.ClientCursor(connection) as cursor:
        return cursor.execute(query.encode()).fetchone()
