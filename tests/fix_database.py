"""Database fixtures, for tests with several connections and committed rows.

``tables`` also empties what pytest-django's ``transactional_db`` does not: tables without a model,
partitions and sequences.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from datetime import timedelta
from functools import cache
from itertools import count
from threading import Event
from time import monotonic
from typing import Any

import psycopg
import pytest
from django.db import connections
from django.test import TestCase, TransactionTestCase
from psycopg import sql

from django_pgjobs.store.connections.sessions import Session
from tests.kept_sessions import (
    SpareSession,
    close_all_but,
    delete_django_rows,
    read_catalogs,
    shrink_tables,
)

Connect = Callable[..., "psycopg.Connection[Any]"]

#: The longest that a test waits for another connection.
TIMEOUT = 10.0

#: Cleans up after a test with ``tables``, and returns whether that was enough.
_CLEAN_UP = pytest.StashKey[Callable[[], bool]]()

_rollbacks = count()

_TABLES = (
    "jobs_active",
    "kept_epochs",
    "claim_floors",
    "jobs_completed",
    "job_attempts",
    "breakers",
    "outcome_counts",
    "queue_minutes",
    "job_statistics",
    "database_state",
    "muted_errors",
    "bulk_acts",
    "limits",
    "job_seats",
    "limit_uses",
    "pgjobs_limit_overrides",
    "job_places",
    "job_dependencies",
    "job_batches",
    "pgjobs_batch_outcomes",
    "pgjobs_gate_changes",
    "pgjobs_reservations",
    "pgjobs_job_pauses",
    "pgjobs_job_periods",
    "pgjobs_id_ranges",
    "job_keys",
    "enqueue_quotas",
    "enqueue_counts",
    "job_cursors",
    "pgjobs_steps",
    "pgjobs_messages",
    "pgjobs_output",
    "job_hooks",
    "pgjobs_declarations",
    "pgjobs_environment",
    "queue_config",
    "tenant_config",
    "tenant_holds",
    "cron_schedules",
    "cron_runs",
    "job_workers",
    "maintenance_leader",
    "pgjobs_alerts",
    "pgjobs_celery_results",
    "pgjobs_celery_chords",
    "pgjobs_celery_chord_parts",
    "pgjobs_celery_revocations",
    "pgjobs_celery_bus",
)

#: Resets the sequences, which no transaction rolls back.
FIRST_EPOCHS = "SELECT " + ", ".join(
    f"setval('{sequence}', 1)"
    for sequence in (
        "jobs_epoch",
        "jobs_epoch_low",
        "jobs_running_epoch",
        "jobs_running_epoch_low",
        "jobs_floors",
        "jobs_waiting_floor",
    )
)


@pytest.fixture(scope="session")
def conninfo(django_db_setup: None) -> Iterator[str]:
    """Return the connection string of the test database, for psycopg."""
    conninfo = conninfo_of("default")
    yield conninfo
    with psycopg.connect(conninfo, autocommit=True) as connection:
        _drop_database(connection, f"{connection.info.dbname}_template")


@pytest.fixture(scope="session")
def django_db_setup(django_db_setup: None) -> None:
    """Create the test database, without the schedules and declarations that ``migrate`` stores."""
    empty_tables(conninfo_of("default"))


@pytest.fixture(scope="session")
def _cleaner(conninfo: str) -> Iterator[Connect]:
    """Return a function that returns the connection on which the tables are emptied."""
    kept = [psycopg.connect(conninfo, autocommit=True)]

    def cleaner() -> psycopg.Connection[Any]:
        try:
            kept[0].execute("")
        except psycopg.OperationalError:
            # Some tests terminate all sessions of their database.
            kept.pop().close()
            kept.append(psycopg.connect(conninfo, autocommit=True))
        return kept[0]

    yield cleaner
    kept[0].close()


@pytest.fixture(scope="session")
def _spare(conninfo: str) -> Iterator[SpareSession]:
    with closing(SpareSession(conninfo)) as spare:
        yield spare


@pytest.fixture
def tables(transactional_db: None, _cleaner: Connect, request: pytest.FixtureRequest) -> None:
    """Let a test commit: the tables are empty before it and after it."""
    _empty_on(_cleaner())
    catalogs = read_catalogs(_cleaner())
    connections["default"].ensure_connection()
    kept = connections["default"].connection

    def clean_up() -> bool:
        close_all_but(kept)
        cleaner = _cleaner()
        delete_django_rows(cleaner)
        _empty_on(cleaner)
        return read_catalogs(cleaner) == catalogs

    request.node.stash[_CLEAN_UP] = clean_up


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None]:
    """Clean up after ``tables`` without Django's ``flush``, and without closing its session."""
    flush, rollback = TransactionTestCase._fixture_teardown, TestCase._fixture_teardown
    clean_up = item.stash.get(_CLEAN_UP, lambda: False)

    def tear_down(case: TransactionTestCase) -> None:
        if not (clean_up() and set(case.databases) == {"default"}):
            flush(case)
            close_all_but(None)
            empty_tables(conninfo_of("default"))

    def roll_back(case: TestCase) -> None:
        rollback(case)
        default = connections["default"]
        if next(_rollbacks) % 20 == 0 and default.connection and not default.in_atomic_block:
            shrink_tables(default.connection)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(TestCase, "_fixture_teardown", roll_back)
        patch.setattr(TransactionTestCase, "_fixture_teardown", tear_down)
        patch.setattr(TransactionTestCase, "_should_reload_connections", lambda case: False)
        return (yield)


@pytest.fixture
def connect(tables: None, conninfo: str, _spare: SpareSession) -> Iterator[Connect]:
    """Return a function that opens a raw autocommit connection like a worker's."""
    spares = [_spare]
    with ExitStack() as opened:

        def connect(**options: Any) -> psycopg.Connection[Any]:
            if spares and not options:
                return opened.enter_context(spares.pop().connect())
            options = {"autocommit": True, **options}
            return opened.enter_context(psycopg.connect(conninfo, **options))

        yield connect


@pytest.fixture
def session(tables: None) -> Iterator[Session]:
    """Return a session like a worker's."""
    with closing(Session("default", "pgjobs test")) as session:
        yield session


@pytest.fixture
def connection(connect: Connect) -> psycopg.Connection[Any]:
    """Return one raw autocommit connection."""
    return connect()


@pytest.fixture
def without_defaults(connection: psycopg.Connection[Any]) -> Iterator[None]:
    """Remove the history's DEFAULT partitions during a test."""
    from django_pgjobs.store.maintenance import partitions

    for table in partitions.PARTITIONED:
        connection.execute(f"DROP TABLE {table}_default")
    yield
    for table in partitions.PARTITIONED:
        if partitions.find_default(connection, table=table) is None:
            partitions.create_default(
                connection, table=table, lock_timeout=timedelta(seconds=TIMEOUT)
            )


@pytest.fixture
def role(connection: psycopg.Connection[Any]) -> Iterator[str]:
    """Return a role with a worker's privileges. Limits don't apply to superusers."""
    name = f"worker_of_{connection.info.dbname}"
    create = sql.SQL("CREATE ROLE {} LOGIN PASSWORD {}")
    connection.execute(create.format(sql.Identifier(name), connection.info.password))
    for kind in ("TABLES", "SEQUENCES"):
        connection.execute(f"GRANT ALL ON ALL {kind} IN SCHEMA public TO {name}")
    yield name
    connection.execute(
        "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = %s", [name]
    )
    connection.execute(f"DROP OWNED BY {name}")
    connection.execute(f"DROP ROLE {name}")


@pytest.fixture
def background() -> Iterator[Callable[..., Future[Any]]]:
    """Return a function that runs another in a thread, and returns its future."""
    with ThreadPoolExecutor(max_workers=8) as pool:
        yield pool.submit


def conninfo_of(alias: str) -> str:
    """Return the connection string of the database of a Django alias, for psycopg."""
    names = ("host", "port", "user", "password", "dbname", "options", "sslmode")
    params = connections[alias].get_connection_params()
    wanted = {name: params[name] for name in names if params.get(name)}
    return psycopg.conninfo.make_conninfo(**wanted)


def url_of(
    connection: psycopg.Connection[Any], *, port: int | None = None, role: str | None = None
) -> str:
    """Return a connection's database URL, optionally through a proxy or for another role."""
    info = connection.info
    user = f"{role or info.user}:{info.password}"
    return f"postgres://{user}@{info.host}:{port or info.port}/{info.dbname}"


def empty_tables(conninfo: str) -> None:
    """Delete all rows, drop the partitions that a test made, and reset the epochs."""
    with psycopg.connect(conninfo, autocommit=True) as connection:
        _empty_on(connection)


def _empty_on(connection: psycopg.Connection[Any]) -> None:
    connection.execute("SET lock_timeout = '10s'")
    for name in _extra_partitions(connection):
        connection.execute(sql.SQL("DROP TABLE {}").format(sql.SQL(name)))
    empty_rows(connection)
    shrink_tables(connection)


def empty_rows(connection: psycopg.Connection[Any]) -> None:
    """Delete all rows, and reset the epochs."""
    connection.execute("; ".join(f"DELETE FROM {table}" for table in _TABLES))
    # Its rows cannot be deleted, and truncating it is slow.
    if connection.execute("SELECT FROM admin_audit_log LIMIT 1").fetchone() is not None:
        connection.execute("TRUNCATE admin_audit_log")
    connection.execute(FIRST_EPOCHS)


def _extra_partitions(connection: psycopg.Connection[Any]) -> list[str]:
    query = """
        SELECT child.oid::regclass::text FROM pg_class AS child
        WHERE child.relkind = 'r' AND child.relname ~ '^(jobs_completed|job_attempts)_\\d{8}$'
    """
    return [name for (name,) in connection.execute(query)]


@contextmanager
def database(conninfo: str, name: str, *, empty: bool = False) -> Iterator[str]:
    """Create a database with our tables, or an empty one; yield its connection string."""
    template = "template1" if empty else _migrated_template(conninfo)
    with psycopg.connect(conninfo, autocommit=True) as connection:
        full_name = f"{connection.info.dbname}_{name}"
        _copy_database(connection, template, full_name)
        try:
            yield psycopg.conninfo.make_conninfo(conninfo, dbname=full_name)
        finally:
            _drop_database(connection, full_name)


@cache
def _migrated_template(conninfo: str) -> str:
    """Return the name of a database with our tables. Copying it is faster than migrating."""
    from django_pgjobs.migrations._sql import read_migrations

    with psycopg.connect(conninfo, autocommit=True) as connection:
        name = f"{connection.info.dbname}_template"
        _copy_database(connection, "template1", name)
    with psycopg.connect(conninfo, dbname=name, autocommit=True) as template:
        for text in read_migrations():
            template.execute(text)
    return name


def _copy_database(connection: psycopg.Connection[Any], template: str, name: str) -> None:
    _drop_database(connection, name)
    create = sql.SQL("CREATE DATABASE {} TEMPLATE {}")
    connection.execute(create.format(sql.Identifier(name), sql.Identifier(template)))


def _drop_database(connection: psycopg.Connection[Any], name: str) -> None:
    drop = sql.SQL("DROP DATABASE IF EXISTS {} WITH (FORCE)")
    connection.execute(drop.format(sql.Identifier(name)))


def wait_until_blocked(
    observer: psycopg.Connection[Any], waiting: psycopg.Connection[Any]
) -> None:
    """Return when ``waiting`` waits for a lock of another connection.

    Raises:
        TimeoutError: it does not.
    """
    tick, deadline = Event(), monotonic() + TIMEOUT
    query = "SELECT cardinality(pg_blocking_pids(%s)) > 0"
    while not observer.execute(query, [waiting.info.backend_pid]).fetchone()[0]:
        if monotonic() > deadline:
            raise TimeoutError("The connection does not wait for any lock.")
        tick.wait(0.002)
