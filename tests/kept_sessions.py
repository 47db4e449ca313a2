"""Database sessions that are kept from one committing test to the next.

A new session has cold catalog caches, and filling them costs more than most tests.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

import psycopg
from django.apps import apps
from django.db import connections
from psycopg.errors import FinishedPGconn
from psycopg.pq import ExecStatus, PipelineStatus, TransactionStatus
from psycopg.pq.abc import PGconn

#: ``migrate`` fills them, and ``flush`` takes long to fill them again.
_CATALOGS = ("django_content_type", "auth_permission")

_LARGE_TABLES = """
    SELECT oid::regclass::text FROM pg_class
    WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace
        AND pg_relation_size(oid) > 8 * 8192
"""


def reset(session: PGconn) -> bool:
    """Give a session the state of a new one. Return False if it is closed, broken or busy."""
    with suppress(psycopg.OperationalError):
        return (
            session.transaction_status == TransactionStatus.IDLE
            and session.pipeline_status == PipelineStatus.OFF
            and session.exec_(b"DISCARD ALL").status == ExecStatus.COMMAND_OK
            # Otherwise the next test would find this one's reads in the statistics.
            and session.exec_(b"SELECT pg_stat_force_next_flush()").status == ExecStatus.TUPLES_OK
        )
    return False


class SpareSession:
    """One session, which each test gets in a new ``psycopg.Connection``."""

    def __init__(self, conninfo: str) -> None:
        self.conninfo = conninfo
        self.session: PGconn | None = None

    @contextmanager
    def connect(self) -> Iterator[psycopg.Connection]:
        """Yield an autocommit connection, and keep its session unless the test has ended it."""
        # Some tests terminate all sessions of their database.
        if self.session is not None and reset(self.session):
            while self.session.notifies():
                pass
            connection, self.session = psycopg.Connection(self.session), None
            connection.autocommit = True
        else:
            self.close()
            connection = psycopg.connect(self.conninfo, autocommit=True)
        try:
            yield connection
        finally:
            self._keep(connection)

    def _keep(self, connection: psycopg.Connection) -> None:
        # A thread that the test has left behind may still be using it.
        if connection.lock.acquire(blocking=False):
            if reset(connection.pgconn):
                self.session, connection.pgconn = connection.pgconn, FinishedPGconn()
            connection.lock.release()
        connection.close()

    def close(self) -> None:
        if self.session is not None:
            self.session.finish()
            self.session = None


def close_all_but(kept: psycopg.Connection | None) -> None:
    """Close Django's connections, except for this one if it can be reset."""
    from django_pgjobs.producer.guards import privileges

    for wrapper in connections.all(initialized_only=True):
        is_kept = kept is not None and wrapper.connection is kept and wrapper.autocommit
        if not (is_kept and reset(kept.pgconn)):
            wrapper.close()
    privileges._known.clear()
    privileges._readers.clear()


def read_catalogs(connection: psycopg.Connection) -> list[tuple]:
    """Return a summary of the content types and permissions, which any write changes."""
    summary = "SELECT count(*), max(xmin::text::bigint) FROM {}"
    return connection.execute(" UNION ALL ".join(map(summary.format, _CATALOGS))).fetchall()


def delete_django_rows(connection: psycopg.Connection) -> None:
    """Delete what ``flush`` would in Django's own tables: users, sessions and the like."""
    tables = {
        model._meta.db_table
        for model in apps.get_models(include_auto_created=True)
        if model._meta.app_config.name.startswith("django.contrib.")
    }
    connection.execute("; ".join(f"DELETE FROM {name}" for name in tables - set(_CATALOGS)))


def shrink_tables(connection: psycopg.Connection) -> None:
    """Truncate the tables that hold many dead rows and no others. Nothing vacuums them."""
    for (name,) in connection.execute(_LARGE_TABLES).fetchall():
        if connection.execute(f"SELECT FROM {name} LIMIT 1").fetchone() is None:
            # A table that another one refers to can't be truncated alone.
            with suppress(psycopg.errors.FeatureNotSupported):
                connection.execute(f"TRUNCATE {name}")
