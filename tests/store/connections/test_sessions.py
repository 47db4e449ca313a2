"""Database sessions of workers and maintenance."""

from __future__ import annotations

import os
import signal
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from weakref import WeakValueDictionary

import psycopg
import pytest
from psycopg import errors

from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.store.connections import inherited
from django_pgjobs.store.connections.bounded import wait_for_notifications
from django_pgjobs.store.connections.pgpool import is_pgpool
from django_pgjobs.store.connections.roles import read_tenant_setting, set_tenant_setting
from django_pgjobs.store.connections.sessions import Session, SessionOptions, new_process_id
from django_pgjobs.store.connections.stateless import execute_together

pytestmark = pytest.mark.quick


@pytest.fixture(params=[True, False], ids=["direct", "pooled"])
def session(request, tables):
    """Return a session that only gives up on a server after a minute."""
    options = SessionOptions(keeps_state=request.param, response_timeout=timedelta(minutes=1))
    session = Session("default", "pgjobs test", options)
    yield session
    session.close()


@pytest.fixture
def silent(session, connection):
    """Return a connection whose server process has been stopped, with a short timeout."""
    silent = session.connection
    (pid,) = silent.execute("SELECT pg_backend_pid()").fetchone()
    os.kill(pid, signal.SIGSTOP)
    silent.response_timeout = 0.05
    yield silent
    os.kill(pid, signal.SIGCONT)


def test_a_connection_has_the_response_timeout_of_its_session(session):
    assert wait_for_notifications(session.connection, 0) == []

    assert session.connection.response_timeout == 60


@pytest.mark.parametrize(("longest", "response"), [(None, 15), (5, 5), (20, 15)])
def test_the_options_follow_the_settings(longest, response):
    second = timedelta(seconds=1)
    settings = PgJobsSettings(statement_timeout=10 * second, listen=False)

    options = SessionOptions.from_settings(
        settings, longest_response=longest and longest * second, listens=True
    )

    assert options == SessionOptions(
        keeps_state=False,
        listens=True,
        statement_timeout=10 * second,
        response_timeout=response * second,
    )


def test_each_start_has_its_own_id_even_with_the_same_process_id():
    assert new_process_id() != new_process_id()


def test_a_query_times_out_when_the_server_stops_responding(session, silent):
    with pytest.raises(psycopg.OperationalError, match=r"server.* \d+ seconds"):
        silent.execute("SELECT 1")

    assert session.connection.execute("SELECT 1").fetchone() == (1,)


def test_a_pipeline_times_out_when_the_server_stops_responding(session, silent):
    with pytest.raises(psycopg.OperationalError, match=r"server.* \d+ seconds"):
        execute_together(silent, [("SELECT 1", {})])

    assert silent.closed


def test_a_slow_response_is_waited_for(session):
    """Each poll is short, and one statement spans many of them."""
    query = "SELECT pg_sleep(0.2)"

    assert session.connection.execute(query).fetchone() == ("",)


def test_a_statement_that_takes_too_long_is_ended_by_the_server(tables):
    session = Session(
        "default", "pgjobs test", SessionOptions(statement_timeout=timedelta(seconds=0.1))
    )

    with pytest.raises(errors.QueryCanceled):
        session.connection.execute("SELECT pg_sleep(20)")

    session.close()


def test_the_session_disconnects_after_a_failover_or_a_change_of_pool_mode(session):
    for error in (errors.ReadOnlySqlTransaction(), errors.InvalidSqlStatementName()):
        before = session.connection

        session.note_error(error)

        assert before.closed
        assert session.connection is not before


def test_the_session_disconnects_if_a_transaction_was_left_open(session):
    before = session.connection
    psycopg.Cursor(before).execute("BEGIN")

    session.note_error(errors.DeadlockDetected("deadlock detected"))

    assert session.connection is not before


def test_otherwise_the_connection_stays(session):
    before = session.connection

    session.note_error(errors.DeadlockDetected("deadlock detected"))

    assert session.connection is before


def test_a_fork_gives_up_its_sockets_without_ending_the_sessions(db, monkeypatch):
    monkeypatch.setattr(inherited, "_tracked", WeakValueDictionary())
    with closing(Session("default", "a")) as closed, closing(Session("default", "b")) as live:
        closed.connection.close()
        descriptor = live.connection.fileno()

        inherited.detach(inherited.tracked())

        assert os.path.samestat(os.fstat(descriptor), Path(os.devnull).stat())
        assert inherited.tracked() == []


def test_the_check_for_pgpool_leaves_an_open_transaction_usable(connection):
    with connection.transaction():
        assert not is_pgpool(connection)
        assert connection.execute("SELECT 1").fetchone() == (1,)


def test_the_tenant_setting_ends_with_its_transaction(connection):
    with connection.transaction():
        set_tenant_setting(connection, "7")
        assert read_tenant_setting(connection) == "7"

    assert read_tenant_setting(connection) == ""
