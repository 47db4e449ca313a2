"""An index on a large backlog is built without blocking jobs, and survives an interruption."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from django.db import OperationalError, connections
from django.db.migrations.loader import MigrationLoader

from django_pgjobs.migrations._indexes import SMALL_BYTES
from tests.fix_database import url_of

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


def test_enqueues_go_on_during_the_build_and_it_can_be_repeated(connection):
    connection.execute(f"{ENQUEUE} FROM generate_series(1, %s)", [SMALL_BYTES // 1000])
    connection.execute("DROP INDEX jobs_active_names")
    try:
        with ThreadPoolExecutor(1) as executor, psycopg.connect(url_of(connection)) as producer:
            producer.execute(ENQUEUE)
            build = executor.submit(migrate)
            while not (builder := connection.execute(BUILDER).fetchone()):
                assert not build.done(), build.result()
            connection.execute(ENQUEUE)
            assert connection.execute(IS_VALID).fetchone() == (False,)
            connection.execute("SELECT pg_cancel_backend(%s)", builder)
            with pytest.raises(OperationalError):
                build.result()
    finally:
        migrate()
    migrate()

    assert connection.execute(IS_VALID).fetchone() == (True,)
