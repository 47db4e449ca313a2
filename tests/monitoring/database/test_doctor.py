"""The doctor finds problems on a real server, and the SQL that it suggests fixes them."""

from __future__ import annotations

import io
import json
import re
import secrets
from contextlib import closing, contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
import time_machine
from django.core.management import CommandError, call_command
from django.db import connections

from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.maintenance.partitions import Partitioner
from django_pgjobs.management.role_script import role_script
from django_pgjobs.monitoring.database import live_checks, server_checks, table_checks
from django_pgjobs.store.maintenance.database_state import (
    Blocker,
    inspect_server,
    read_database_state,
)
from django_pgjobs.store.monitoring.schema import find_drift
from django_pgjobs.store.monitoring.server import read_connection_limits
from tests import factories
from tests.fixtures.database import database, wait_until_blocked
from tests.monitoring.findings import findings


@contextmanager
def prepared_transaction(connect):
    connect().execute(
        "BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'of a lost coordinator'"
    )
    yield "prepared transaction"


@contextmanager
def idle_transaction(connect):
    with closing(connect(autocommit=False)) as forgotten:
        forgotten.execute("SELECT pg_current_xact_id()")
        yield "idle transaction"


@contextmanager
def locked_table(connect):
    with closing(connect(autocommit=False)) as careless:
        careless.execute("LOCK jobs_active IN SHARE MODE")
        yield "jobs_active"


@contextmanager
def unreadable_table(connect):
    with closing(connect(autocommit=False)) as migration:
        migration.execute("LOCK jobs_active")
        yield "jobs_active"


@contextmanager
def replication_slot(connect):
    name = f"lost_{secrets.token_hex(4)}"
    connect().execute("SELECT pg_create_physical_replication_slot(%s, true)", [name])
    yield name


@contextmanager
def interrupted_reindex(connect):
    with connect(autocommit=False) as reader, connect() as connection:
        reader.execute("SELECT FROM jobs_active")
        connection.execute("SET lock_timeout = '200ms'")
        with pytest.raises(psycopg.errors.LockNotAvailable):
            connection.execute("REINDEX INDEX CONCURRENTLY jobs_active_batch")
    yield "jobs_active_batch_cc"


@contextmanager
def changed_parameter(connect):
    connect().execute("ALTER TABLE jobs_active SET (fillfactor = 100)")
    yield "jobs_active.fillfactor"


@contextmanager
def vacuum_turned_off(connect):
    connect().execute("ALTER TABLE jobs_active SET (autovacuum_enabled = false)")
    yield "jobs_active.autovacuum_enabled"


@contextmanager
def dropped_index(connect):
    connect().execute("DROP INDEX jobs_active_batch")
    yield "jobs_active_batch"


@contextmanager
def dead_rows(connect):
    factories.pending_jobs(3)
    # Use one session, because each session reports its own statistics, at a time it chooses.
    with connections["default"].cursor() as cursor:
        cursor.execute("DELETE FROM jobs_active")
        cursor.execute("SELECT pg_stat_force_next_flush()")
    yield "jobs_active"


@contextmanager
def no_timeouts(connect):
    yield "statement_timeout"


CAUSES = {
    prepared_transaction: "vacuum",
    idle_transaction: "vacuum",
    locked_table: "locks",
    unreadable_table: "locks",
    replication_slot: "slots",
    interrupted_reindex: "indexes",
    changed_parameter: "schema",
    vacuum_turned_off: "schema",
    dropped_index: "schema",
    dead_rows: "size",
    no_timeouts: "timeouts",
}


@pytest.fixture
def impatient(monkeypatch):
    """Lower the doctor's thresholds to zero."""
    for name in ("LONGEST_IDLE", "LONGEST_BLOCK"):
        monkeypatch.setattr(server_checks, name, timedelta(0))
    monkeypatch.setattr(server_checks, "MAX_RETAINED_WAL", 0)
    monkeypatch.setattr(table_checks, "MAX_DEAD_ROWS", 0)
    # The statistics may still count the live rows of earlier tests.
    monkeypatch.setattr(table_checks, "_MAX_DEAD_PER_LIVE_ROW", 0)


@pytest.mark.slow
@pytest.mark.parametrize("cause", CAUSES, ids=lambda cause: cause.__name__)
def test_each_finding_is_fixed_by_its_first_step(connection, connect, impatient, cause):
    check = CAUSES[cause]
    # The tests in other databases use the same role.
    here = f"IN DATABASE {connection.info.dbname}"
    with cause(connect) as subject:
        found = findings()[check]
        (finding,) = [one for one in found if subject in one["text"]]

        for command in finding["steps"][0]["sql"].split("\n"):
            connection.execute(re.sub(r"^ALTER ROLE \S+", rf"\g<0> {here}", command))

        assert subject not in json.dumps(findings().get(check, []))
    connection.execute(f"ALTER ROLE CURRENT_USER {here} RESET statement_timeout")


def test_a_session_that_blocks_another_is_found(connection, connect, background, impatient):
    job = factories.pending_job()
    careless, patient = connect(autocommit=False), connect()
    patient.execute("SET lock_timeout = '10s'")
    update = "UPDATE jobs_active SET priority = 1 WHERE id = %s"
    careless.execute(update, [job.id])
    waiting = background(patient.execute, update, [job.id])
    wait_until_blocked(connection, patient)

    (finding,) = findings()["locks"]

    assert str(careless.info.backend_pid) in finding["detail"]
    assert "1 session" in finding["detail"]
    connection.execute(finding["steps"][0]["sql"])
    waiting.result()
    careless.close()


@pytest.mark.slow
def test_locks_in_a_copy_of_the_database_are_not_reported(connection, conninfo, background):
    """A database that was created from a template has the same table ids."""
    name = connection.info.dbname
    with database(conninfo, "live") as live, database(conninfo, "copy", empty=True) as copy:
        connection.execute(f"DROP DATABASE {name}_copy")
        connection.execute(f"CREATE DATABASE {name}_copy TEMPLATE {name}_live")
        with psycopg.connect(copy) as patient, psycopg.connect(copy) as careless:
            careless.execute("LOCK jobs_active")
            background(patient.execute, "TABLE jobs_active")
            wait_until_blocked(connection, patient)

            with psycopg.connect(live) as here:
                assert inspect_server(here)["blockers"] == []


@pytest.mark.slow
def test_missing_partitions_are_created_by_maintenance(connection, without_defaults):
    found = findings()
    (partitions,) = found["partitions"]
    assert "today" in partitions["text"]
    tables = [one["text"].split()[0] for one in found["defaults"]]
    assert tables == ["jobs_completed", "job_attempts"]

    Partitioner(days_ahead=7, retention=None).run_once(connection, batch_size=1)

    assert findings().keys().isdisjoint({"partitions", "defaults"})


@pytest.mark.slow
def test_large_arguments(connection):
    factories.pending_jobs(20, payload={"text": secrets.token_hex(3_000)})

    (finding,) = findings()["payloads"]

    assert "KB" in finding["text"]


@pytest.mark.slow
def test_a_pooler_that_drops_notifications(pooled_alias, settings, monkeypatch):
    monkeypatch.setattr(live_checks, "LONGEST_WAIT", timedelta(seconds=0.5))
    settings.PGJOBS = {"LISTEN_DATABASE": pooled_alias}

    (finding,) = findings()["listen"]

    assert "LISTEN_DATABASE" in finding["detail"]


def test_a_clock_that_is_wrong(connection):
    with time_machine.travel(timedelta(minutes=3)):
        (finding,) = findings()["clock"]

    assert re.search(r"3 min|2 min 5\d s", finding["text"])


def test_a_server_without_autovacuum(connection):
    # The test server runs with autovacuum off.
    assert "autovacuum = on" in findings()["autovacuum"][0]["steps"][0]["sql"]


@pytest.mark.slow
def test_checks_can_be_skipped_and_the_output_is_text(connection):
    Partitioner(days_ahead=7, retention=None).run_once(connection, batch_size=1)
    out = io.StringIO()
    # Connections are counted for the whole server, which other tests use too.
    skipped = [f"--skip={check}" for check in ("autovacuum", "timeouts", "connections")]

    call_command("pgjobs_doctor", *skipped, stdout=out)

    assert "[listen]" in out.getvalue()
    assert "[timeouts]" not in out.getvalue()
    with pytest.raises(CommandError, match="'tables'"):
        call_command("pgjobs_doctor", "--skip", "tables")


@pytest.mark.slow
def test_two_phase_commit_is_recommended_on_citus_without_failing(connection):
    def mentions_the_remedy():
        out = io.StringIO()
        call_command("pgjobs_doctor", "--skip=autovacuum,timeouts,connections", stdout=out)
        return "citus_add_local_table_to_metadata" in out.getvalue()

    Partitioner(days_ahead=7, retention=None).run_once(connection, batch_size=1)
    assert not mentions_the_remedy()

    # The test server has no Citus.
    rename = "UPDATE pg_extension SET extname = %s WHERE extname = %s"
    connection.execute(rename, ["citus", "plpgsql"])
    try:
        assert mentions_the_remedy()
    finally:
        connection.execute(rename, ["plpgsql", "citus"])


@pytest.fixture
def operator(connection, monkeypatch):
    """Run commands as a role with the permissions of ``pgjobs_roles --admin``; return its name."""
    name = f"{connection.info.dbname}_operator"
    connection.execute(f"CREATE ROLE {name}")
    connection.execute(role_script(connection, {"admin": name}, has_row_security=False))
    with monkeypatch.context() as patch:
        patch.setitem(connections["default"].settings_dict["OPTIONS"], "assume_role", name)
        yield name
    connections["default"].close()
    connection.execute(f"RESET ROLE; DROP OWNED BY {name}; DROP ROLE {name}")


def test_a_role_that_cannot_see_other_sessions_is_told_so(connection, operator):
    found = findings()
    assert "incomplete" not in found

    connection.execute(found["sessions"][0]["steps"][0]["sql"])

    assert "sessions" not in findings()


def test_such_a_role_still_learns_who_has_locked_a_table(connect, operator):
    with unreadable_table(connect):
        found = findings("--skip", "payloads")

    assert "jobs_active" in found["locks"][0]["text"]
    assert "lock timeout" in found["incomplete"][0]["detail"]


def test_connections_of_other_roles_are_counted(connection, connect, operator):
    connect()
    connection.execute(f"GRANT ALL ON database_state TO {operator}; SET ROLE {operator}")

    Inspector().run_once(connection, batch_size=1)

    assert read_database_state(connection).connections.used >= 2
    assert read_connection_limits(connection)[0].in_use >= 1


def test_maintenance_records_a_lock_that_blocks_its_check(connection, connect):
    Inspector().run_once(connection, batch_size=1)

    connection.execute("SET lock_timeout = 100")
    with unreadable_table(connect), pytest.raises(psycopg.errors.LockNotAvailable):
        Inspector().run_once(connection, batch_size=1)

    assert read_database_state(connection).blockers[0].table_name == "jobs_active"


@pytest.mark.parametrize(("looked_ago", "is_found"), [(5, True), (55, False)])
def test_a_lock_has_the_age_that_it_had_when_it_was_checked(connection, looked_ago, is_found):
    Inspector().run_once(connection, batch_size=1)
    since = datetime.now(UTC) - timedelta(seconds=56)
    blocker = Blocker(7, "shop", "", "", "jobs_active", 1, since, "")
    state = read_database_state(connection)
    state = replace(state, age=timedelta(seconds=looked_ago), blockers=[blocker])

    with time_machine.travel(since + timedelta(seconds=56), tick=False):
        assert bool(server_checks.check_locks(state, names_all=False).findings) == is_found


def test_facts_from_a_newer_release_are_ignored(connection):
    Inspector().run_once(connection, batch_size=1)
    connection.execute("UPDATE database_state SET facts['new'] = '1', facts['jobs']['new'] = '1'")

    assert read_database_state(connection) is not None


def test_a_stale_check_is_a_finding(connection, monkeypatch):
    monkeypatch.setattr(server_checks, "STALE_AFTER", timedelta(0))
    Inspector().run_once(connection, batch_size=1)

    checks = server_checks.check_server(read_database_state(connection))

    assert "maintenance" in {check.id for check in checks if check.findings}


def test_constraints_restored_from_a_dump_are_not_drift(connection):
    # The server reparses its own text of "a BETWEEN b AND c AND d" with different parentheses.
    as_dumped = connection.execute(
        "SELECT format('ALTER TABLE %s DROP CONSTRAINT %I, ADD CONSTRAINT %2$I %s', "
        "conrelid::regclass, conname, pg_get_constraintdef(oid)) FROM pg_constraint "
        "WHERE contype = 'c' AND coninhcount = 0 AND conrelid <> 0"
    ).fetchall()
    with connection.transaction(force_rollback=True):
        for (command,) in as_dumped:
            connection.execute(command)

        assert find_drift(connection) == []


def test_the_name_of_the_schema_in_a_function_is_not_drift(connection):
    # One function has the text "django_pgjobs.exceptions".
    with connection.transaction(force_rollback=True):
        connection.execute("ALTER SCHEMA public RENAME TO pgjobs; SET LOCAL search_path = pgjobs")

        assert find_drift(connection) == []


@pytest.mark.parametrize("command", ["pgjobs_explain", "pgjobs_stats"])
def test_a_missing_permission_is_explained(connection, operator, command):
    connections["default"].close()
    if command == "pgjobs_stats":
        connection.execute(f"REVOKE ALL ON django_migrations FROM {operator}")

    with pytest.raises(CommandError, match=r"permission denied.*pgjobs_roles"):
        call_command(command)
