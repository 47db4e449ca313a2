"""PostgreSQL server of a run, and databases on it."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit

import django
import psycopg
from django.core.management import call_command
from django.db import connections
from psycopg import sql

from django_pgjobs.maintenance.partitions import Partitioner
from django_pgjobs.store.connections.sessions import connect
from tools.postgres import PostgresServer

#: What a small production server would have. Durable: fsync and synchronous_commit are on.
SETTINGS = {
    "shared_buffers": "1GB",
    "max_wal_size": "4GB",
    "checkpoint_timeout": "15min",
}


@contextmanager
def server() -> Iterator[str]:
    """Yield DATABASE_URL if it is set, or else the URL of a temporary server."""
    given = os.environ.get("DATABASE_URL")
    if given:
        yield given
        return
    with PostgresServer.ephemeral(settings=SETTINGS) as own:
        yield own.url()


@contextmanager
def database(server_url: str, name: str, *, template: str | None = None) -> Iterator[str]:
    """Yield the URL of a new database, and drop it afterward.

    Args:
        server_url: the URL of any database on the server.
        name: the benchmark's name.
        template: the URL of a database to copy.
    """
    full_name = f"pgjobs_bench_{name}"
    drop = sql.SQL("DROP DATABASE IF EXISTS {} WITH (FORCE)").format(sql.Identifier(full_name))
    with psycopg.connect(server_url, autocommit=True) as connection:
        connection.execute(drop)
        try:
            yield create_database(server_url, full_name, template=template)
        finally:
            connection.execute(drop)


def create_database(server_url: str, name: str, *, template: str | None = None) -> str:
    """Return the URL of a new database, which is a copy if ``template`` is another one's URL."""
    create = sql.SQL("CREATE DATABASE {}").format(sql.Identifier(name))
    if template:
        create += sql.SQL(" TEMPLATE {}").format(sql.Identifier(urlsplit(template).path[1:]))
    with psycopg.connect(server_url, autocommit=True) as connection:
        connection.execute(create)
    return urlsplit(server_url)._replace(path=f"/{name}").geturl()


@contextmanager
def our_database(server_url: str, name: str) -> Iterator[str]:
    """Create a database with our tables, make it Django's default, and yield its URL.

    Processes started meanwhile find it in DATABASE_URL.
    """
    before = os.environ.get("DATABASE_URL")
    with database(server_url, name) as url:
        os.environ["DATABASE_URL"] = url
        try:
            _use(url)
            yield url
        finally:
            connections.close_all()
            if before is None:
                del os.environ["DATABASE_URL"]
            else:
                os.environ["DATABASE_URL"] = before


def _use(url: str) -> None:
    django.setup()
    connections.close_all()
    # Settings are read once; the name of the database changes with each benchmark.
    connections["default"].settings_dict["NAME"] = urlsplit(url).path.lstrip("/")
    call_command("migrate", run_syncdb=True, verbosity=0)
    make_partitions()


def make_partitions() -> None:
    """Create the history partitions of today and tomorrow."""
    with connect("default", "benchmark") as connection:
        Partitioner(days_ahead=1, retention=None).run_once(connection, batch_size=10)
