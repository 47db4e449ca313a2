"""Stateless connections: the settings of statements behind a pooler in transaction mode."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
from django.db import connections
from psycopg import errors

from django_pgjobs.store.connections.sessions import Session, SessionOptions, connect
from django_pgjobs.store.connections.stateless import execute_together
from django_pgjobs.store.gates.admission import GateRequest, admit_by_limits
from tests import factories
from tests.fixtures.pgbouncer import session_state
from tests.store.calls import claim_jobs, complete

SHOWN = {
    "transaction_isolation": "read committed",
    "synchronous_commit": "on",
    "statement_timeout": "30s",
    "jit": "off",
    "enable_seqscan": "off",
}
SHOW = "SELECT " + ", ".join(f"current_setting('{name}')" for name in SHOWN)


@pytest.fixture
def serializable(connection):
    """Give new sessions a different isolation level and non-durable commits by default."""
    alter = f"ALTER DATABASE {connection.info.dbname}"
    connection.execute(f"{alter} SET default_transaction_isolation = 'serializable'")
    connection.execute(f"{alter} SET synchronous_commit = off")
    yield
    connection.execute(f"{alter} RESET ALL")


@pytest.fixture
def pooled(serializable, pooled_alias):
    """Return a connection as workers have it behind a pooler."""
    session = Session(pooled_alias, "pgjobs test", SessionOptions(keeps_state=False))
    yield session.connection
    session.close()


@pytest.fixture
def client(serializable, pooled_url):
    """Return another client's connection through the same pool."""
    with psycopg.connect(pooled_url, autocommit=True, prepare_threshold=None) as client:
        yield client


def test_each_statement_applies_its_settings(pooled):
    assert pooled.execute(SHOW).fetchone() == tuple(SHOWN.values())


def test_a_transaction_applies_its_settings(pooled):
    with pooled.transaction():
        shown = pooled.execute(SHOW).fetchone()

    assert shown == tuple(SHOWN.values())


def test_other_clients_do_not_see_the_settings(pooled, client):
    for _ in range(10):
        pooled.execute(SHOW)
    with pooled.transaction():
        pooled.execute(SHOW)

    assert client.execute("SHOW transaction_isolation").fetchone() == ("serializable",)
    assert session_state(client) == {}


def test_a_statement_that_fails_leaves_no_transaction_open(pooled, client):
    with pytest.raises(errors.DivisionByZero):
        pooled.execute("SELECT 1 / 0")

    # The only server session is free for another client, and for the same one.
    assert client.execute("SELECT 1").fetchone() == (1,)
    assert pooled.execute("SELECT 2").fetchone() == (2,)


def test_a_failure_that_only_the_commit_shows_is_raised(pooled, connection):
    connection.execute("CREATE TABLE deferred (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
    try:
        with pytest.raises(errors.UniqueViolation):
            pooled.execute("INSERT INTO deferred VALUES (1), (1)")
        assert connection.execute("SELECT count(*) FROM deferred").fetchone() == (0,)
        assert pooled.execute("SELECT 2").fetchone() == (2,)
    finally:
        connection.execute("DROP TABLE deferred")


def ask(connection):
    return admit_by_limits(connection, [GateRequest(1, 1, "limit bank")])


@pytest.mark.parametrize("run", [claim_jobs, ask])
def test_all_is_sent_in_one_message(run, pooled, tmp_path):
    """Anything sent after the last response holds the server session until the next statement.

    A pipeline ends with a Flush. If that arrived late, it would block every other client.
    """
    trace = tmp_path / "trace"
    with trace.open("w") as stream:
        pooled.pgconn.trace(stream.fileno())
        run(pooled)
        pooled.pgconn.untrace()

    assert re.findall(r"\tF\t\d+\t(\w+)", trace.read_text()) == ["Query"]


def test_parameters_of_all_kinds_arrive(pooled):
    values = {
        "text": "it's 100 % \\ ß",
        "number": 2**40,
        "numbers": [1, 2**40],
        "none": [],
        "texts": ["a'b", 'c"d', "{e}", None],
        "fraction": 0.1,
        "lease": timedelta(seconds=1.5),
        "now": datetime(2026, 10, 25, 1, 30, tzinfo=UTC),
        "nothing": None,
    }
    kinds = {
        "text": "text",
        "number": "bigint",
        "numbers": "bigint[]",
        "none": "bigint[]",
        "texts": "text[]",
        "fraction": "float",
        "lease": "interval",
        "now": "timestamptz",
        "nothing": "text",
    }
    casts = ", ".join(f"%({name})s::{kind}" for name, kind in kinds.items())

    assert pooled.execute(f"SELECT {casts}", values).fetchone() == tuple(values.values())


def test_jobs_are_claimed_and_completed(pooled):
    job = factories.pending_job()

    (claimed,) = claim_jobs(pooled).jobs

    assert claimed.id == job.id
    assert complete(pooled, claimed) == [job.id]


def test_capped_jobs_are_claimed_too(pooled):
    factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=1)
    jobs = factories.pending_jobs(2, tenant_id=7)

    claims = [claim_jobs(pooled).jobs for _ in range(2)]

    assert [[job.id for job in claimed] for claimed in claims] == [[jobs[0].id], []]


def test_a_role_is_taken_for_each_transaction(serializable, connection, pooled_alias, client):
    connection.execute("CREATE ROLE pgjobs_pooled")
    try:
        connections[pooled_alias].settings_dict["OPTIONS"]["assume_role"] = "pgjobs_pooled"
        session = Session(pooled_alias, "pgjobs test", SessionOptions(keeps_state=False))

        assert session.connection.execute("SELECT current_user").fetchone() == ("pgjobs_pooled",)
        session.close()

        assert client.execute("SELECT current_user").fetchone() != ("pgjobs_pooled",)
    finally:
        connection.execute("DROP ROLE pgjobs_pooled")


@pytest.fixture
def stateless(db):
    """Return such a connection without a pooler, which is faster."""
    with connect("default", "pgjobs test", SessionOptions(keeps_state=False)) as connection:
        yield connection


def test_a_snapshot_is_read_only_and_has_the_settings_only_while_it_lasts(stateless):
    with stateless.snapshot():
        shown = stateless.execute(f"{SHOW}, current_setting('transaction_read_only')").fetchone()

    assert shown == (*(SHOWN | {"transaction_isolation": "repeatable read"}).values(), "on")
    assert psycopg.Cursor(stateless).execute("SHOW enable_seqscan").fetchone() == ("on",)


def test_statements_that_are_sent_together_may_end_in_comments(stateless):
    statements = [("SELECT %(n)s -- a comment", {"n": number}) for number in (1, 2)]

    assert execute_together(stateless, statements) == [[(1,)], [(2,)]]


def test_an_error_quotes_no_value(stateless):
    with pytest.raises(psycopg.DataError) as raised:
        stateless.execute("SELECT %s::jsonb", ["{secret"])

    assert "secret" not in str(raised.value)
