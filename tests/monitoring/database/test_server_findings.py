"""Findings whose causes would disturb other tests, so each runs on its own server."""

from __future__ import annotations

import subprocess
from contextlib import ExitStack, closing, contextmanager

import psycopg
import pytest

from django_pgjobs.monitoring.database import server_checks
from django_pgjobs.store.ddl import read_ddl
from django_pgjobs.store.maintenance.database_state import ServerState, inspect_server
from tests.fixtures.workers import PATIENCE, wait_until
from tests.producer.database_errors import fill
from tests.tiers import sample
from tools.postgres import PostgresServer
from tools.postgres_binaries import find_binaries, give_to_server, run_as_server

pytestmark = pytest.mark.slow

SETTINGS = {
    "fsync": False,
    "shared_buffers": "16MB",
    "max_connections": 13,
    "max_notify_queue_pages": 64,
    "autovacuum": False,
    "autovacuum_freeze_max_age": 2_000_000_000,
    "hot_standby_feedback": True,
    "wal_receiver_status_interval": 1,
}


@pytest.fixture
def server(monkeypatch):
    """Return a small server with our tables, where a horizon of ten transactions is too old."""
    monkeypatch.setattr(server_checks, "MAX_HORIZON_AGE", 10)
    with PostgresServer.ephemeral(settings=SETTINGS) as server:
        with session(server) as connection:
            connection.execute(read_ddl())
        yield server


def session(server):
    return closing(psycopg.connect(server.url(), autocommit=True))


def execute(server, lines):
    with session(server) as connection:
        for line in lines.splitlines():
            connection.execute(line)


def findings(server, check):
    with session(server) as connection:
        state = ServerState.from_facts(inspect_server(connection))
    return next(one.findings for one in server_checks.check_server(state) if one.id == check)


def wait_for_holder(server, cause):
    """Consume transaction ids until the doctor names ``cause`` as holding back vacuum."""

    def find():
        execute(server, "SELECT pg_current_xact_id()\n" * 11)
        return [one for one in findings(server, "vacuum") if cause in one.text]

    return wait_until(find, cause)[0]


@contextmanager
def reporting_standby(primary, slot):
    """Run a standby, on which a report keeps its snapshot."""
    if slot:
        execute(primary, f"SELECT pg_create_physical_replication_slot('{slot}', true)")
    source = {"primary_conninfo": primary.url(), "primary_slot_name": slot}
    with PostgresServer.ephemeral(settings=SETTINGS | source) as standby:
        standby.remove()
        primary.stop()
        password = next(primary.base_dir.glob("*.password"))
        standby.data_dir.parent.mkdir(exist_ok=True)
        subprocess.run(["cp", "-a", primary.data_dir, standby.data_dir], check=True)
        subprocess.run(["cp", password, standby.base_dir], check=True)
        (standby.data_dir / "standby.signal").touch()
        primary.restart()
        standby.start()
        with session(standby) as report:
            report.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM jobs_active")
            yield standby


@pytest.mark.exhaustive
@pytest.mark.parametrize(("slot", "cause"), sample([("", "standby"), ("reports", "'reports'")]))
def test_a_report_on_a_standby(server, slot, cause):
    with reporting_standby(server, slot) as standby:
        finding = wait_for_holder(server, cause)

        execute(standby, finding.steps[0].sql)

        wait_until(lambda: not findings(server, "vacuum"), "vacuum is free")


@pytest.mark.exhaustive
def test_the_slot_of_a_standby_that_is_gone(server):
    with reporting_standby(server, "reports"):
        wait_for_holder(server, "'reports'")
    wait_until(lambda: "pg_drop" in findings(server, "vacuum")[0].steps[0].sql, "it is unused")

    execute(server, findings(server, "vacuum")[0].steps[0].sql)

    assert not findings(server, "vacuum")


@pytest.mark.exhaustive
def test_a_long_running_query(server, background):
    with session(server) as report:
        query = background(report.execute, "SELECT pg_sleep(%s)", [PATIENCE])

        execute(server, wait_for_holder(server, "query").steps[0].sql)

        with pytest.raises(psycopg.errors.QueryCanceled):
            query.result()


@pytest.mark.exhaustive
def test_few_connections_are_left(server):
    with ExitStack() as sessions:
        for _ in range(8):
            sessions.enter_context(session(server))

        (finding,) = findings(server, "connections")

    assert " of 10 " in finding.text


@pytest.mark.exhaustive
def test_a_listener_lets_notifications_pile_up(server):
    with session(server) as listener, session(server) as connection:
        listener.execute("LISTEN theirs")
        listener.execute("BEGIN")
        fill(connection)

        (finding,) = findings(server, "notifications")

        assert connection.execute(finding.steps[0].sql).fetchone()[0] == listener.info.backend_pid


def test_transaction_id_wraparound_is_near(server):
    # Using 1.2 billion ids would take hours, so move the server's counter instead. The commit log
    # has one file per 2**20 ids.
    segment = 1_200
    server.stop()
    log = server.data_dir / "pg_xact" / f"{segment:04X}"
    log.write_bytes(bytes(2**18))
    give_to_server(log)
    move = [find_binaries() / "pg_resetwal", "-x", segment * 2**20, server.data_dir]
    run_as_server([str(part) for part in move]).check_returncode()
    server.start()

    (finding,) = findings(server, "ids")

    assert " 889," in finding.text
    for step in finding.steps:
        execute(server, step.sql)
    with session(server) as connection:
        assert dict(connection.execute(finding.steps[0].sql).fetchall())["postgres"] < 100


@pytest.mark.exhaustive
def test_the_lag_of_a_standby_that_has_stopped_replaying(server):
    def lags():
        execute(server, "COMMENT ON TABLE jobs_active IS 'changed'")
        with session(server) as connection:
            state = ServerState.from_facts(inspect_server(connection))
        return state.flush_lag, state.replay_lag

    assert lags() == (None, None)
    with reporting_standby(server, "") as standby:
        execute(standby, "SELECT pg_wal_replay_pause()")

        wait_until(lambda: (found := lags())[1] and found[1] > found[0] + 0.2, "the replay lags")
