"""The shop's databases, on the server at ``DATABASE_URL`` or on a temporary server."""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit

import psycopg
from psycopg import sql

from tools.postgres import PostgresServer


@contextmanager
def server() -> Iterator[str]:
    """Yield ``DATABASE_URL`` if it is set, or else the URL of a temporary server."""
    given = os.environ.get("DATABASE_URL")
    if given:
        yield given
        return
    with PostgresServer.ephemeral() as private:
        yield private.url()


@contextmanager
def scratch_database(url: str) -> Iterator[str]:
    """Create a database on the server at ``url``, yield its URL, and drop it afterward."""
    name = f"shop_{os.getpid()}_{secrets.token_hex(4)}"
    # Every server has the "postgres" database. The one in the URL might not exist.
    maintenance = urlsplit(url)._replace(path="/postgres").geturl()
    _execute(maintenance, sql.SQL("CREATE DATABASE {}").format(sql.Identifier(name)))
    try:
        yield urlsplit(url)._replace(path=f"/{name}").geturl()
    finally:
        drop = sql.SQL("DROP DATABASE {} WITH (FORCE)").format(sql.Identifier(name))
        _execute(maintenance, drop)


def _execute(url: str, statement: sql.Composed) -> None:
    with psycopg.connect(url, autocommit=True, connect_timeout=10) as connection:
        connection.execute(statement)
