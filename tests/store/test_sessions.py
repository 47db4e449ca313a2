"""Database sessions of workers and maintenance."""

from __future__ import annotations

import os
import signal
from datetime import timedelta

import psycopg
import pytest
from psycopg import errors

from django_pgjobs.store.connections.sessions import Session, SessionOptions
from django_pgjobs.store.connections.stateless import execute_together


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
    silent.response_timeout = 0.3
    yield silent
    os.kill(pid, signal.SIGCONT)


def test_a_connection_has_the_response_timeout_of_its_session(session):
    assert session.connection.response_timeout == 60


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


def test_the_session_disconnects_from_a_read_only_server(session):
    before = session.connection
    before.execute("SELECT 1")

    session.note_error(errors.ReadOnlySqlTransaction("cannot execute UPDATE"))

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
