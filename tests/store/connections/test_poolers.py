"""What a connection may leave in its server session behind a pooler."""

from __future__ import annotations

import json
from contextlib import ExitStack, closing, contextmanager
from random import Random

import psycopg
import pytest
from django.db import connections

from django_pgjobs.celery.connections import _new_connection
from django_pgjobs.maintenance.bloat.reindexer import Reindexer
from django_pgjobs.store.connections.sessions import Session, SessionOptions, connect
from django_pgjobs.store.connections.stateless import StatelessConnection
from django_pgjobs.store.maintenance.upkeep import read_clock
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.listener import Listener
from tests import factories
from tests.fixtures.pgbouncer import Balancer, session_state
from tests.fixtures.workers import wait_until
from tests.monitoring.findings import output_of

pytestmark = pytest.mark.slow


@pytest.fixture
def behind(pooler, connection, monkeypatch):
    """Put a pooler in front of the default alias. Yield a function that connects a client."""

    @contextmanager
    def behind(size=1, **settings):
        with pooler(size, **settings) as running, monkeypatch.context() as patch:
            patch.setitem(connections["default"].settings_dict, "HOST", "127.0.0.1")
            patch.setitem(connections["default"].settings_dict, "PORT", running.port)
            connections["default"].close()
            with ExitStack() as clients, closing(connections["default"]):
                yield lambda name=connection.info.dbname: clients.enter_context(
                    psycopg.connect(running.url(name), autocommit=True, prepare_threshold=None)
                )

    yield behind
    assert keeps_state()


@pytest.fixture
def session_pooling(settings):
    settings.PGJOBS = {"SESSION_POOLING": True}


def keeps_state():
    with connect("default", "pgjobs test") as connection:
        return not isinstance(connection, StatelessConnection)


@pytest.mark.parametrize(("size", "round_robin"), [(1, 0), (3, 0), (2, 1), (3, 1)])
@pytest.mark.usefixtures("session_pooling")
def test_transaction_mode_is_detected_whichever_session_comes_next(behind, size, round_robin):
    with behind(size, server_round_robin=round_robin) as client:
        with ExitStack() as busy:
            for _ in range(size):
                busy.enter_context(client().transaction())

        assert not keeps_state()


@pytest.mark.usefixtures("session_pooling")
def test_session_mode_keeps_state_until_the_pooler_restarts_in_transaction_mode(behind):
    with behind(2, pool_mode="session"):
        assert keeps_state()
    with behind(2):
        assert not keeps_state()


@pytest.mark.usefixtures("session_pooling")
def test_a_pooler_with_no_room_for_the_test_gets_no_state(behind):
    with behind(max_client_conn=1):
        assert not keeps_state()


@pytest.mark.usefixtures("session_pooling")
def test_a_session_adapts_when_it_loses_a_prepared_statement(behind, connection):
    with (
        behind(2, pool_mode="session", admin_users=connection.info.user) as client,
        closing(Session("default", "pgjobs test")) as session,
    ):
        read_clock(session.connection)
        client("pgbouncer").execute("SET pool_mode = 'transaction'")
        read_clock(session.connection)
        with client().transaction():
            with pytest.raises(psycopg.errors.InvalidSqlStatementName) as raised:
                read_clock(session.connection)
            session.note_error(raised.value)

            assert isinstance(session.connection, StatelessConnection)


def test_commands_and_test_helpers_leave_nothing_in_the_pool(behind):
    with behind() as client:
        run_jobs()
        output_of("pgjobs_maintain", "--once")
        health = json.loads(output_of("pgjobs_health", "--json"))
        doctor = json.loads(output_of("pgjobs_doctor", "--json"))

        assert session_state(client()) == {}
    assert "queues" in health
    assert [one["findings"] for one in doctor["checks"] if one["id"] == "listen"] == [[]]


def test_the_lasting_connection_of_a_celery_task_prepares_nothing(behind):
    with behind() as client, closing(_new_connection("default")) as kept:
        for _ in range(3):
            read_clock(kept)

        assert session_state(client()) == {}


def test_no_index_is_rebuilt_through_a_pooler(behind, connection):
    factories.pending_job()
    connection.execute("ANALYZE jobs_active")
    reindexer = Reindexer(session=Session("default", "pgjobs test"), least_bytes=0, entry_bytes=0)
    with behind() as client, connect("default", "pgjobs test") as pooled:
        assert not reindexer.run_once(pooled, batch_size=1).touched
        # This connection is older than the pooler.
        assert reindexer.run_once(connection, batch_size=1).touched
        reindexer.wait()

        assert session_state(client()) == {}


def test_session_mode_gets_no_state_without_the_setting(behind):
    with behind(2, pool_mode="session"):
        assert not keeps_state()


def test_an_error_in_statement_mode_keeps_its_type_and_the_connection(behind):
    with behind(pool_mode="statement"), connect("default", "pgjobs test") as pooled:
        with pytest.raises(psycopg.errors.DivisionByZero):
            pooled.execute("SELECT 1 / 0")

        assert read_clock(pooled)


def connect_to_listen():
    return closing(connect("default", "pgjobs test", SessionOptions(listens=True)))


def new_listener():
    session = Session("default", "pgjobs test")
    return Listener(
        session=session,
        channel="news",
        wake=print,
        random=Random(1),
        uses_heartbeat_connection=True,
    )


def listens():
    with connect_to_listen() as pooled:
        return new_listener().listen_on(pooled, 0)


@pytest.fixture
def behind_two(pooler, monkeypatch):
    """Put two poolers at the address of the default alias. Yield the first."""

    @contextmanager
    def behind_two(first, second):
        with (
            pooler(**first) as one,
            pooler(**second) as other,
            Balancer(one, other) as balancer,
            monkeypatch.context() as patch,
        ):
            patch.setitem(connections["default"].settings_dict, "PORT", balancer.port)
            yield one

    return behind_two


SESSION = {"size": 3, "pool_mode": "session"}


@pytest.mark.parametrize("second", [{"size": 1}, SESSION], ids=["transaction", "session"])
def test_another_pooler_at_the_address_causes_no_stray_listen(behind_two, connection, second):
    with behind_two({"size": 1}, second) as first:
        listens()

        with psycopg.connect(first.url(connection.info.dbname), autocommit=True) as client:
            assert session_state(client) == {}


def test_several_poolers_in_session_mode_allow_listening(behind_two):
    with behind_two(SESSION, SESSION):
        wait_until(listens, "a connection listens")


def test_a_pooler_that_resets_nothing_allows_listening_only_as_listen_database(behind, settings):
    with behind(**SESSION, server_reset_query=""):
        assert not listens()
        settings.PGJOBS = {"LISTEN_DATABASE": "default"}
        assert listens()


@pytest.mark.usefixtures("session_pooling")
def test_listen_is_not_repeated_in_another_session_after_a_change_of_mode(behind, connection):
    with (
        behind(2, pool_mode="session", admin_users=connection.info.user) as client,
        connect_to_listen() as pooled,
    ):
        listener = new_listener()
        assert listener.listen_on(pooled, 0)
        client("pgbouncer").execute("SET pool_mode = 'transaction'")
        read_clock(pooled)
        with client().transaction():
            listener._heartbeat_receiver._check_at = 0
            listener.listen_on(pooled, 0)

            assert session_state(client()) == {}
            assert pooled.closed
