"""Statements that are sent together are one transaction, of which the server sees all or none."""

from __future__ import annotations

import psycopg
import pytest

from django_pgjobs.store.connections.sessions import connect
from django_pgjobs.store.connections.stateless import execute_together

pytestmark = pytest.mark.quick

NEXT = ("SELECT nextval('counted')", {})
ECHO = "SELECT %(value)s::bigint"


@pytest.fixture
def session(tables):
    with connect("default", "pgjobs test") as session:
        session.execute("CREATE TEMPORARY SEQUENCE counted; CREATE TEMPORARY TABLE kept (n int)")
        yield session


def test_the_server_starts_nothing_before_the_client_has_all(session):
    """Else a client that freezes between two statements would keep the locks of the first."""
    with pytest.raises(psycopg.ProgrammingError, match="cannot adapt"):
        execute_together(session, [NEXT, (ECHO, {"value": object()})])

    assert execute_together(session, [NEXT]) == [[(1,)]]


def test_a_failure_undoes_all_and_quotes_no_value(session):
    insert = ("INSERT INTO kept VALUES (1) RETURNING n", {})

    with pytest.raises(psycopg.DataError) as raised:
        execute_together(session, [insert, ("SELECT %(value)s::jsonb", {"value": "{secret"})])

    assert "secret" not in str(raised.value)
    assert session.execute("SELECT * FROM kept").fetchall() == []


def test_each_statement_is_prepared_once_for_the_types_of_its_values(session):
    for value in (1, 2, 2**40):
        assert execute_together(session, [(ECHO, {"value": value})] * 2) == [[(value,)]] * 2

    query = "SELECT count(*) FROM pg_prepared_statements WHERE starts_with(name, 'pgjobs_')"
    assert session.execute(query).fetchone() == (2,)


def test_what_was_deallocated_is_prepared_again(session):
    execute_together(session, [NEXT])
    session.execute("DEALLOCATE ALL")

    assert execute_together(session, [NEXT]) == [[(2,)]]


def test_more_than_fits_into_the_buffers_of_a_socket(session):
    large = ("SELECT %(text)s::text", {"text": "x" * 10_000_000})

    assert [len(text) for ((text,),) in execute_together(session, [large] * 2)] == [10_000_000] * 2


def test_a_libpq_without_pipelines_uses_a_transaction(session, monkeypatch):
    monkeypatch.setattr(psycopg.capabilities, "has_pipeline", lambda: False)
    insert = ("INSERT INTO kept VALUES (1) RETURNING n", {})

    assert execute_together(session, [insert, (ECHO, {"value": 2})]) == [[(1,)], [(2,)]]
    with pytest.raises(psycopg.DataError) as raised:
        execute_together(session, [insert, ("SELECT %(value)s::jsonb", {"value": "{secret"})])

    assert "secret" not in str(raised.value)
    assert session.execute("SELECT * FROM kept").fetchall() == [(1,)]
    assert not session.pipelined


def test_a_session_that_ends_in_between_is_closed(session):
    with pytest.raises(psycopg.OperationalError):
        execute_together(session, [("SELECT pg_terminate_backend(pg_backend_pid())", {}), NEXT])

    assert session.closed
