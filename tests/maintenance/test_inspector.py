"""The inspector records the state of the database, for the admin and the health check."""

from __future__ import annotations

import pytest
from django.db import connection as site
from psycopg import errors

from django_pgjobs.maintenance.inspector import Inspector, count_days_ahead
from django_pgjobs.store.maintenance.database_state import (
    ServerState,
    has_tenants,
    inspect_server,
    read_database_state,
)
from django_pgjobs.store.maintenance.indexes import list_unfit_indexes
from tests import factories
from tests.fixtures.database import wait_until_blocked
from tests.store import rows


def inspect(connection):
    Inspector().run_once(connection, batch_size=10)
    return read_database_state(connection)


def test_an_inspection_replaces_the_earlier_findings(connection):
    rows.insert("database_state", id=1, read_at=rows.PAST, facts='{"payload_bytes": 0, "a": 1}')
    factories.pending_jobs(2)
    factories.completed_job(payload={"text": "x" * 500}, tenant_id=7)

    state = inspect(connection)

    assert state.age < rows.HOUR
    assert state.payload_bytes > 500
    assert state.without_default == state.invalid_indexes == state.large_defaults == []
    assert state.timeouts.keys() == {"statement_timeout", "idle_in_transaction_session_timeout"}
    assert state.memory.keys() == {"maintenance_work_mem", "autovacuum_work_mem"}
    assert rows.select("facts ->> 'has_tenants', facts ->> 'a'", "database_state") == [
        ("true", "1")
    ]


def test_invalid_indexes_and_a_missing_default_partition_are_found(connection):
    indexes = {"jobs_active_expiry", "jobs_completed_default_pkey"}
    with connection.transaction(force_rollback=True):
        connection.execute("DROP TABLE job_attempts_default")
        connection.execute(
            "UPDATE pg_index SET indisvalid = false WHERE indexrelid::regclass::text = ANY (%s)",
            [list(indexes)],
        )

        state = inspect(connection)
        unfit = list_unfit_indexes(connection, least_bytes=2**40, entry_bytes=1, longest=rows.HOUR)

    assert state.without_default == ["job_attempts"]
    assert set(state.invalid_indexes) == {index.name for index in unfit} == indexes


def test_a_day_is_ready_when_both_tables_have_its_partition(connection):
    with connection.transaction(force_rollback=True):
        connection.execute(
            "SET LOCAL search_path = public, pg_catalog; SET LOCAL TimeZone = 'Asia/Tokyo'; "
            "CREATE FUNCTION public.clock_timestamp() RETURNS timestamptz "
            "RETURN '2021-01-01 20:00Z'::timestamptz"
        )
        for table, until in [("jobs_completed", 6), ("job_attempts", 4)]:
            assert count_days_ahead(connection) == -1
            connection.execute(
                f"CREATE TABLE {table}_ahead PARTITION OF {table} "
                f"FOR VALUES FROM ('2021-01-02 00:00Z') TO ('2021-01-0{until} 00:00Z')"
            )

        assert count_days_ahead(connection) == 2


def test_a_lock_that_blocks_writers_is_reported_with_its_session(connection, connect):
    holder = connect(application_name="report")
    pid = holder.info.backend_pid
    for mode, table in [
        ("SHARE", "jobs_active"),
        ("SHARE ROW EXCLUSIVE", "cron_schedules"),
        ("EXCLUSIVE", "job_attempts_default"),
        ("ACCESS EXCLUSIVE", "job_keys"),
    ]:
        with holder.transaction():
            holder.execute(f"LOCK {table} IN {mode} MODE; LOCK limits IN ROW EXCLUSIVE MODE")
            state = ServerState.from_facts(inspect_server(connection))

        (blocker,) = (one for one in state.blockers if one.pid == pid)
        (opened,) = (one for one in state.open if one.name == str(pid))
        assert (blocker.table_name, blocker.application, blocker.waiting) == (table, "report", 0)
        assert (opened.kind, opened.is_idle) == ("session", True)
        assert min(blocker.since, opened.since) > rows.PAST


def test_a_row_lock_is_reported_with_the_number_of_waiting_sessions(
    connection, connect, background
):
    holder, worker = connect(), connect()
    factories.pending_job()
    with holder.transaction():
        holder.execute("SELECT FROM jobs_active FOR UPDATE")
        waiting = background(worker.execute, "DELETE FROM jobs_active")
        wait_until_blocked(connection, worker)

        state = ServerState.from_facts(inspect_server(connection))
    waiting.result()

    assert (holder.info.backend_pid, 1) in [(one.pid, one.waiting) for one in state.blockers]


def test_the_sessions_are_recorded_even_if_a_lock_stops_the_inspection(connection, connect):
    with connection.transaction():
        connection.execute("LOCK jobs_active")
        with pytest.raises(errors.LockNotAvailable):
            inspect(connect(options="-c lock_timeout=20ms"))

    assert rows.select("facts ? 'blockers'", "database_state") == [True]
    assert read_database_state(connection) is None


@pytest.mark.parametrize(
    "create",
    [
        factories.pending_job,
        factories.completed_job,
        factories.CronScheduleFactory,
        factories.TenantConfigFactory,
    ],
)
def test_any_tenant_but_zero_shows_that_the_project_has_tenants(db, create):
    create(tenant_id=0)
    assert not has_tenants(site)

    create(tenant_id=-7)
    assert has_tenants(site)
