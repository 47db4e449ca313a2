"""An index on a large backlog is built without blocking jobs, and survives an interruption."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from django.core.management.base import CommandError
from django.db import connections
from django.db.migrations.loader import MigrationLoader

from django_pgjobs.migrations import _waiting
from django_pgjobs.migrations._indexes import SMALL_BYTES
from django_pgjobs.migrations._sql import read_sql
from tests.fixtures.database import url_of
from tests.fixtures.workers import wait_until

ENQUEUE = "SELECT pgjobs_enqueue('a', jsonb_build_object('a', repeat('a', 1000)))"
IS_VALID = "SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('jobs_active_names')"
BUILDER = (
    "SELECT pid FROM pg_stat_activity WHERE datname = current_database() "
    "AND wait_event_type = 'Lock' AND query LIKE '%jobs_active_names%'"
)


def migrate():
    found = MigrationLoader(None).disk_migrations
    (migration,) = (one for one in found.values() if one.name.endswith("_names_index"))
    try:
        with connections["default"].schema_editor(atomic=migration.atomic) as editor:
            migration.operations[0].database_forwards("django_pgjobs", editor, None, None)
    finally:
        connections["default"].close()


@pytest.fixture
def _unindexed(connection, monkeypatch):
    monkeypatch.setattr(_waiting, "PAUSES", (0.01, 0.01))
    connection.execute(f"{ENQUEUE} FROM generate_series(1, %s)", [SMALL_BYTES // 1000])
    connection.execute("DROP INDEX jobs_active_names")
    yield
    migrate()


@pytest.mark.usefixtures("_unindexed")
def test_enqueues_go_on_during_the_build_and_it_can_be_repeated(connection):
    with ThreadPoolExecutor(1) as executor, psycopg.connect(url_of(connection)) as producer:
        producer.execute(ENQUEUE)
        build = executor.submit(migrate)
        while not (builder := connection.execute(BUILDER).fetchone()):
            assert not build.done(), build.result()
        connection.execute(ENQUEUE)
        assert connection.execute(IS_VALID).fetchone() == (False,)
        connection.execute("SELECT pg_cancel_backend(%s)", builder)
        with pytest.raises(CommandError, match="statement_timeout"):
            build.result()
    migrate()
    migrate()

    assert connection.execute(IS_VALID).fetchone() == (True,)


@pytest.mark.usefixtures("_unindexed")
def test_it_names_a_snapshot_of_any_table(connection, capsys):
    with ThreadPoolExecutor(1) as executor, psycopg.connect(url_of(connection)) as report:
        report.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        build = executor.submit(migrate)
        session = f"pid {report.info.backend_pid} "
        wait_until(lambda: session in capsys.readouterr().err, "it names the report")
    build.result()

    assert connection.execute(IS_VALID).fetchone() == (True,)


@pytest.mark.usefixtures("_unindexed")
def test_it_waits_for_the_build_of_a_killed_migrate_and_keeps_it(connection, connect, capsys):
    orphan, index = connect(), "SELECT 'jobs_active_names'::regclass::oid"
    create = read_sql("0027_names_index.up").replace("CREATE INDEX", "CREATE INDEX CONCURRENTLY")
    session = f"pid {orphan.info.backend_pid} "

    with ThreadPoolExecutor(2) as executor, psycopg.connect(url_of(connection)) as producer:
        producer.execute(ENQUEUE)
        executor.submit(orphan.execute, create)
        wait_until(lambda: connection.execute(BUILDER).fetchone(), "the first build waits")
        first = connection.execute(index).fetchone()
        rerun = executor.submit(migrate)
        wait_until(lambda: session in capsys.readouterr().err, "it names the first build")
    rerun.result()

    assert connection.execute(IS_VALID).fetchone() == (True,)
    assert connection.execute(index).fetchone() == first
