"""Row-level security holds for a query that names a partition."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection

from django_pgjobs.maintenance.partitions import Partitioner
from django_pgjobs.monitoring.database.setup_checks import check_setup
from django_pgjobs.store.maintenance.database_state import (
    DatabaseState,
    inspect_server,
    inspect_tables,
)
from django_pgjobs.store.maintenance.partitions import create_partition
from tests import factories
from tests.security.roles import create_role, cursor

__all__ = ["cursor"]

FINISHED = datetime(2020, 1, 6, 12, tzinfo=UTC)
DAILY = "jobs_completed_20200106"


@pytest.fixture(autouse=True)
def web(cursor):
    """Return a producer role that is granted every table, as many sites do."""
    name = create_role(cursor, "producer")
    cursor.execute(f"GRANT SELECT ON ALL TABLES IN SCHEMA public TO {name}")
    cursor.execute(f"ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {name}")
    cursor.execute("SET CONSTRAINTS ALL IMMEDIATE")
    factories.dead_job(tenant_id=7, completed_at=FINISHED)
    return name


def count(role, table, tenant=8):
    raw = connection.connection
    with raw.transaction(force_rollback=True):
        raw.execute(f"SET LOCAL ROLE {role}; SET LOCAL app.tenant_id = {tenant}")
        return raw.execute(f"SELECT count(*) FROM {table}").fetchone()[0]


def create_daily():
    create_partition(
        connection.connection,
        table="jobs_completed",
        day=FINISHED.date(),
        lock_timeout=timedelta(0),
    )


def findings():
    facts = inspect_server(connection) | inspect_tables(connection, days_ahead=1)
    checks = check_setup(DatabaseState.from_facts(facts))
    return next(check.findings for check in checks if check.id == "row_security")


def test_existing_and_new_partitions_show_rows_only_through_the_parent(web):
    assert [count(role, "jobs_completed_default") for role in ("NONE", web)] == [1, 0]

    create_daily()

    assert [count(role, DAILY) for role in ("NONE", web)] == [1, 0]
    assert count(web, "jobs_completed", tenant=7) == 1


@pytest.mark.parametrize("by_maintenance", [True, False])
def test_an_unprotected_partition_is_reported_and_fixed(web, by_maintenance):
    raw = connection.connection
    create_daily()
    raw.execute(f"ALTER TABLE {DAILY} DISABLE ROW LEVEL SECURITY")
    (finding,) = findings()
    assert count(web, DAILY) == 1

    if by_maintenance:
        Partitioner(days_ahead=0, retention=None).run_once(raw, batch_size=1)
    else:
        raw.execute(finding.steps[0].sql)

    assert (count(web, DAILY), findings()) == (0, ())
