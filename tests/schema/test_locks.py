"""A migration neither stalls the project behind a long transaction, nor deadlocks with it."""

from __future__ import annotations

import pytest
from django.core.management.base import CommandError
from django.db import connections

from django_pgjobs.migrations import _sql
from tests.fix_workers import wait_until

SCRIPT = "LOCK TABLE queue_config; LOCK TABLE tenant_config; INSERT INTO tenant_config VALUES (7)"


def migrate():
    try:
        _sql.run_script(connections["default"], SCRIPT)
    finally:
        connections["default"].close()


def test_it_backs_off_and_retries(connect, background):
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


def test_it_eventually_gives_up_without_a_change(connection, monkeypatch):
    monkeypatch.setattr(_sql, "LOCK_TIMEOUTS", (0.01, 0.01))

    with connection.transaction():
        connection.execute("TABLE tenant_config")
        with pytest.raises(CommandError, match="pg_stat_activity"):
            migrate()

    assert connection.execute("TABLE tenant_config").fetchall() == []
