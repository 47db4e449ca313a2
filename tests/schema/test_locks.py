"""A migration neither stalls the project behind a long transaction, nor deadlocks with it."""

from __future__ import annotations

import pytest
from django.core.management.base import CommandError
from django.db import OperationalError, connections

from django_pgjobs.migrations import _sql, _waiting
from tests.fixtures.workers import wait_until

SCRIPT = "LOCK TABLE queue_config; LOCK TABLE tenant_config; INSERT INTO tenant_config VALUES (7)"


def migrate(script=SCRIPT):
    try:
        _sql.run_script(connections["default"], script)
    finally:
        connections["default"].close()


def test_it_backs_off_and_retries(connect, background, monkeypatch):
    # As if the request had begun after the migration.
    monkeypatch.setattr(_waiting, "PAUSES", ())
    request, observer = connect(), connect()
    request.execute("SET lock_timeout = '10s'")

    with request.transaction():
        request.execute("TABLE tenant_config")
        migration = background(migrate)
        waiting = (
            "SELECT FROM pg_locks WHERE relation = 'tenant_config'::regclass AND NOT granted "
            "AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
        )
        wait_until(lambda: observer.execute(waiting).fetchall(), "the migration waits")
        # One that only needs the first table, and then one that closes a cycle.
        observer.execute("SET lock_timeout = '10s'")
        observer.execute("TABLE queue_config")
        request.execute("TABLE queue_config")

    migration.result()
    assert observer.execute("SELECT tenant_id FROM tenant_config").fetchall() == [(7,)]


@pytest.mark.parametrize("pauses", [(), (0.01, 0.01)])
def test_it_eventually_gives_up_without_a_change(connection, monkeypatch, pauses):
    monkeypatch.setattr(_sql, "LOCK_TIMEOUTS", (0.01, 0.01))
    monkeypatch.setattr(_waiting, "PAUSES", pauses)

    with connection.transaction():
        connection.execute("TABLE tenant_config")
        with pytest.raises(CommandError, match=f"pid {connection.info.backend_pid} "):
            migrate()

    assert connection.execute("TABLE tenant_config").fetchall() == []


@pytest.mark.parametrize(
    ("read", "script"),
    [
        ("TABLE jobs_completed", "ALTER TABLE jobs_completed ADD COLUMN a int"),
        ("TABLE jobs_completed_default", "ALTER TABLE jobs_completed ADD COLUMN a int"),
        ("LOCK jobs_active IN ACCESS SHARE MODE", "DROP INDEX jobs_active_names"),
    ],
)
def test_it_never_queues_behind_a_long_reader(connection, monkeypatch, capsys, read, script):
    # A try that queued would end with another error.
    monkeypatch.setattr(_sql, "LOCK_TIMEOUTS", (60,))
    monkeypatch.setattr(_waiting, "PAUSES", (0.01, 0.01))
    connections["default"].cursor().execute("SET statement_timeout = '5s'")

    with connection.transaction():
        connection.execute(read)
        with pytest.raises(CommandError, match="could not lock"):
            migrate(script)

    assert f"pid {connection.info.backend_pid} " in capsys.readouterr().err


def test_it_goes_on_when_the_reader_ends(connection, background, capsys):
    with connection.transaction():
        connection.execute("TABLE tenant_config")
        migration = background(migrate)
        wait_until(lambda: "Waiting" in capsys.readouterr().err, "the migration waits")

    migration.result()
    assert connection.execute("SELECT tenant_id FROM tenant_config").fetchall() == [(7,)]


def test_a_reader_that_is_not_in_the_way_is_not_waited_for(connection, capsys):
    with connection.transaction():
        connection.execute("TABLE jobs_active")
        migrate(f"{SCRIPT}; SELECT FROM jobs_active")

    assert capsys.readouterr().err == ""


def test_a_statement_timeout_is_explained(connection):
    connections["default"].cursor().execute("SET statement_timeout = '500ms'")

    with pytest.raises(CommandError, match="statement_timeout=0") as raised:
        migrate("SELECT pg_sleep(60)")

    assert isinstance(raised.value, OperationalError)
