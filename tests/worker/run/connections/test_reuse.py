"""With ``CONN_MAX_AGE = 0``, jobs share database sessions and can't tell."""

from __future__ import annotations

import json
import os
import socket
from contextlib import ExitStack, suppress

import psycopg
import pytest
from django.db import DatabaseError, connection, connections, transaction
from django.db.backends.postgresql.base import DatabaseWrapper
from django.db.backends.signals import connection_created
from psycopg.rows import dict_row
from psycopg.sql import SQL
from psycopg.types.string import TextLoader

from django_pgjobs.store.connections import poolers
from django_pgjobs.store.connections.sessions import connect
from django_pgjobs.store.finish.finishing import Success
from django_pgjobs.worker.run.connections import reuse as connection_reuse
from django_pgjobs.worker.run.connections.reuse import (
    sets_custom_parameter,
    start_reusing_sessions,
    stop_reusing_sessions,
)
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from tests.chaos.proxy import Proxy
from tests.fixtures.pgbouncer import session_state
from tests.fixtures.workers import wait_until
from tests.keepalives import read_options
from tests.worker.slots import (
    become_read_only,
    configure,
    query,
    session,
    start_loop,
    start_thread,
    write,
)

__all__ = ["configure"]

IS_OPEN = "SELECT count(*) FROM pg_stat_activity WHERE pid = %s AND datname = current_database()"


@pytest.fixture
def database(configure):
    """Return a function that changes the database's settings."""
    configure(CONN_MAX_AGE=0)
    return configure


@pytest.fixture
def watch(database, monkeypatch):
    """Reuse sessions, with time limits that even a slow machine doesn't reach."""
    for name in ("_SWEEP_EVERY", "_MAX_AGE", "_TRUSTED_FOR", "_RESET_WITHIN"):
        monkeypatch.setattr(connection_reuse, name, 600.0)
    watch = DeadlineWatch()
    start_reusing_sessions(watch)
    yield watch
    stop_reusing_sessions()
    watch.stop()


@pytest.fixture
def new_slot(watch):
    """Return a function that starts a slot, which runs a function as a job."""
    with ExitStack() as stack:

        def new_slot(start=start_thread):
            run_job = start(stack)

            def run(function):
                # A handler can't be a lambda.
                def handler():
                    return function()

                return run_job(handler)

            # A thread's first session is never kept.
            run(session)
            return run

        yield new_slot


def result(outcome):
    assert isinstance(outcome, Success), outcome
    assert "$unkept" not in (outcome.result or "")
    return json.loads(outcome.result or "null")


def state():
    connection.ensure_connection()
    return [session(), query("SELECT current_user"), session_state(connection.connection)]


@pytest.mark.parametrize("start", [start_thread, start_loop], ids=["threads", "async"])
def test_the_next_job_gets_the_session_without_its_state(new_slot, start, role):
    def leave_state():
        query("SET search_path = 'elsewhere'")
        query("SELECT set_config('work_mem', '7MB', false)")
        query("SELECT pg_advisory_lock(1)")
        query("PREPARE own AS SELECT 1")
        query("DECLARE own CURSOR WITH HOLD FOR SELECT 1")
        query("LISTEN orders")
        query(f"SET ROLE {role}")

    run = new_slot(start)
    before = result(run(state))

    result(run(leave_state))

    assert result(run(state)) == before


def test_temporary_tables_are_dropped(new_slot):
    def create():
        query("CREATE TEMPORARY TABLE scratch (n int)")
        return session()

    run = new_slot()

    assert result(run(create)) == result(run(create))


def test_an_advisory_lock_is_released_without_a_next_job(new_slot, connect):
    run, other = new_slot(), connect()

    result(run(lambda: query("SELECT pg_try_advisory_lock(1)")))

    wait_until(lambda: other.execute("SELECT pg_try_advisory_xact_lock(1)").fetchone()[0], "free")


def test_django_sets_up_each_connection(database, role, new_slot):
    def receive(connection, **kwargs):
        query("SET work_mem = '7MB'")

    def read():
        with transaction.atomic():
            names = ("TimeZone", "role", "transaction_isolation", "work_mem")
            return [session(), *(query(f"SHOW {name}") for name in names)]

    options = {"assume_role": role, "isolation_level": psycopg.IsolationLevel.SERIALIZABLE}
    database(TIME_ZONE="Asia/Tokyo", OPTIONS=options)
    connection_created.connect(receive)
    try:
        run = new_slot()
        first, second = result(run(read)), result(run(read))
    finally:
        connection_created.disconnect(receive)

    assert first == second
    assert second[1:] == ["Asia/Tokyo", role, "serializable", "7MB"]


def test_psycopg_forgets_what_a_job_has_changed(new_slot):
    heard = []

    def change():
        query("LISTEN orders")
        own = connection.connection
        own.add_notice_handler(heard.append)
        own.adapters.register_loader("int4", TextLoader)
        own.row_factory, own.read_only = dict_row, True
        # Unread, so it is still in libpq's queue.
        own.pgconn.exec_(b"NOTIFY orders")
        return own.info.backend_pid

    def read():
        write()
        query("DO $$ BEGIN RAISE WARNING 'late'; END $$")
        return [session(), [one.channel for one in connection.connection.notifies(timeout=0)]]

    run = new_slot()
    first = result(run(change))

    assert result(run(read)) == [first, []]
    assert heard == []


def test_statements_are_prepared_again(database, new_slot):
    def prepare():
        return [session(), query("SELECT count(*) > 0 FROM pg_prepared_statements")]

    database(OPTIONS={"server_side_binding": True, "prepare_threshold": 0})
    run = new_slot()
    first, _ = result(run(prepare))

    assert result(run(prepare)) == [first, True]


def test_a_cursor_that_a_job_leaves_behind_is_closed(new_slot):
    cursors = []
    run = new_slot()
    run(lambda: cursors.append(connection.cursor().cursor))

    def use():
        session()
        with pytest.raises(psycopg.OperationalError):
            cursors[0].execute("SELECT 1")

    result(run(use))


@pytest.mark.parametrize(
    "statement",
    [
        "SET app.tenant = '7'",
        "SET LOCAL app.tenant = '7'",
        "SELECT set_config('app.tenant', '7', false)",
        SQL("SELECT set_config('app.tenant', '7', true)"),
    ],
    ids=["SET", "SET LOCAL", "set_config", "composed"],
)
def test_a_custom_parameter_is_null_in_the_next_job(new_slot, statement):
    run = new_slot()

    result(run(transaction.atomic(lambda: query(statement))))

    assert result(run(lambda: query("SELECT current_setting('app.tenant', true) IS NULL")))


@pytest.mark.parametrize(
    ("statement", "outlasts"),
    [
        ("SELECT set_config(%s, %s, true)", True),
        ('set session "app"."tenant" to 7', True),
        ("RESET app.tenant", True),
        ("SELECT set_config('lock_timeout', '1.5s', true)", False),
        ('SET search_path = "acme","public"', False),
        ('UPDATE "orders" SET "total" = "orders"."total" + 1', False),
    ],
)
def test_only_custom_parameters_outlast_a_reset(statement, outlasts):
    assert sets_custom_parameter(statement) is outlasts


@pytest.mark.skipif(not hasattr(socket, "TCP_KEEPIDLE"), reason="It needs Linux.")
def test_keepalives_are_set_once_for_each_session(new_slot):
    def change_idle_time():
        with socket.socket(fileno=os.dup(connection.connection.fileno())) as link:
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 99)

    run = new_slot()
    assert [result(run(read_options))[0] for _ in range(2)] == [60, 60]

    result(run(transaction.atomic(change_idle_time)))
    assert result(run(read_options))[0] == 99

    connection_reuse.close_idle_sessions()
    assert result(run(read_options))[0] == 60


def fail():
    with suppress(DatabaseError), transaction.atomic():
        query("SELECT * FROM missing")


def fail_unseen():
    with connection.cursor() as cursor:
        cursor.callproc("missing")


@pytest.mark.parametrize(
    "spoil",
    [
        fail,
        fail_unseen,
        lambda: query("BEGIN"),
        lambda: connection.set_autocommit(False),
        lambda: (session(), connection.close()),
    ],
    ids=["error", "unseen error", "BEGIN", "no autocommit", "closed"],
)
def test_a_session_in_doubt_is_closed(new_slot, spoil, connect):
    run, observer = new_slot(), connect()
    first = result(run(session))

    run(spoil)

    wait_until(lambda: observer.execute(IS_OPEN, [first]).fetchone() == (0,), "it is closed")
    assert result(run(session)) != first


def test_a_session_that_the_server_has_closed_is_replaced(new_slot, connect):
    run, observer = new_slot(), connect()
    first = result(run(session))
    is_reset = f"{IS_OPEN} AND state = 'idle' AND query = 'DISCARD ALL'"
    wait_until(lambda: observer.execute(is_reset, [first]).fetchone() == (1,), "it is reset")

    observer.execute("SELECT pg_terminate_backend(%s, 60000)", [first])

    assert result(run(session)) != first


def test_a_session_whose_server_has_vanished_is_replaced(database, new_slot, monkeypatch, connect):
    observer = connect()
    with Proxy(observer.info.port) as proxy:
        database(HOST="127.0.0.1", PORT=proxy.port)
        run = new_slot()
        first = result(run(session))
        (idle,) = connection_reuse._idle._by_alias["default"]
        libpq = idle.connection.pgconn
        wait_until(lambda: libpq.consume_input() or not libpq.is_busy(), "the reset is confirmed")
        with socket.socket(fileno=os.dup(libpq.socket)) as link:
            proxy.mute(link.getsockname()[1])
        monkeypatch.setattr(connection_reuse, "_TRUSTED_FOR", 0.0)
        monkeypatch.setattr(connection_reuse, "_RESET_WITHIN", 0.05)

        assert result(run(session)) != first


def test_a_session_that_answers_after_a_pause_is_reused(new_slot, monkeypatch):
    monkeypatch.setattr(connection_reuse, "_TRUSTED_FOR", 0.0)
    run = new_slot()

    assert result(run(session)) == result(run(session))


def test_a_failover_closes_idle_sessions_and_those_in_use(new_slot):
    one, two, three = new_slot(), new_slot(), new_slot()
    sessions = []

    def note():
        sessions.append(session())

    def fail_over():
        note()
        result(three(note))
        become_read_only()
        write()

    def outlast():
        note()
        assert not isinstance(two(fail_over), Success)

    result(one(outlast))

    assert len(set(sessions)) == 3
    assert result(one(session)) not in sessions


def test_an_old_session_is_replaced(new_slot, monkeypatch):
    monkeypatch.setattr(connection_reuse, "_MAX_AGE", 0.0)
    run = new_slot()

    assert result(run(session)) != result(run(session))


def test_a_session_is_replaced_when_the_connection_parameters_change(database, new_slot, role):
    run = new_slot()
    result(run(session))

    database(USER=role)

    assert result(run(lambda: query("SELECT current_user"))) == role


def test_a_role_that_is_set_at_login_is_never_reset(database, new_slot, role):
    database(OPTIONS={"options": f"-c role={role}"})
    run = new_slot()

    assert result(run(session)) != result(run(session))


def test_threads_share_sessions(new_slot):
    one, other = new_slot(), new_slot()

    assert result(one(session)) == result(other(session))


@pytest.mark.parametrize("reason", ["idle", "stopped"])
def test_an_unused_session_is_closed(new_slot, monkeypatch, connect, reason):
    if reason == "idle":
        monkeypatch.setattr(connection_reuse, "_SWEEP_EVERY", 0.05)
    run, observer = new_slot(), connect()
    last = [result(run(session)) for _ in range(3)][-1]

    if reason == "stopped":
        stop_reusing_sessions()

    wait_until(lambda: observer.execute(IS_OPEN, [last]).fetchone() == (0,), "it is closed")


def test_reuse_can_be_turned_off(new_slot, watch, settings):
    settings.PGJOBS = {"REUSE_CONNECTIONS": False}
    start_reusing_sessions(watch)
    run = new_slot()

    assert result(run(session)) != result(run(session))


@pytest.mark.parametrize(
    "values", [{"CONN_MAX_AGE": None}, {"OPTIONS": {"pool": {"min_size": 1}}}], ids=str
)
def test_persistent_connections_and_djangos_pool_are_left_alone(database, new_slot, values):
    def prepare():
        connection.ensure_connection()
        connection.connection.execute("PREPARE own AS SELECT 1")

    database(**values)
    run = new_slot()

    result(run(prepare))

    assert result(run(lambda: query("EXECUTE own"))) == 1


def test_a_backend_closes_and_connects_for_each_job(new_slot):
    calls = []

    class Backend(DatabaseWrapper):
        def get_new_connection(self, conn_params):
            calls.append("connect")
            return super().get_new_connection(conn_params)

        def close(self):
            calls.append("close")
            super().close()

    def install():
        connections["default"].__class__ = Backend

    run = new_slot()
    run(install)

    assert result(run(session)) == result(run(session))
    assert calls == ["connect", "close"] * 2


def test_nothing_is_reset_through_a_pooler(pooled_url, database, new_slot):
    address = psycopg.conninfo.conninfo_to_dict(pooled_url)
    database(HOST=address["host"], PORT=address["port"])
    run = new_slot()

    with psycopg.connect(pooled_url, autocommit=True) as other_client:
        other_client.execute("PREPARE other AS SELECT 1")
        for _ in range(2):
            result(run(session))

        assert other_client.execute("EXECUTE other").fetchone() == (1,)


@pytest.fixture
def behind_pooler(pooler, database, new_slot, monkeypatch):
    """Return a function that starts a slot behind a pooler, which a worker has probed."""
    for name, empty in [("_is_shared", {}), ("_pooled", set())]:
        monkeypatch.setattr(poolers, name, empty)
    with ExitStack() as stack:

        def behind_pooler(mode="transaction", **options):
            running = stack.enter_context(pooler(4, pool_mode=mode))
            database(PORT=running.port, OPTIONS=options)
            connect("default", "test").close()
            return new_slot()

        yield behind_pooler


def client():
    """Return the process id that the pooler has made up for this client."""
    connection.ensure_connection()
    return connection.connection.info.backend_pid


@pytest.mark.parametrize(
    ("mode", "options", "is_kept"),
    [
        ("transaction", {}, True),
        ("session", {}, False),
        ("transaction", {"prepare_threshold": 99}, False),
    ],
)
def test_a_connection_is_kept_only_if_its_pooler_shares_sessions(
    behind_pooler, mode, options, is_kept
):
    run = behind_pooler(mode, **options)

    assert (result(run(client)) == result(run(client))) is is_kept


@pytest.mark.parametrize(
    "change",
    [
        lambda: query("SET work_mem = '7MB'"),
        lambda: connection.connection.execute("SET DateStyle = 'ISO, DMY'"),
    ],
    ids=["seen by the monitor", "remembered by the pooler"],
)
def test_a_job_that_sets_a_parameter_forfeits_its_connection_to_a_pooler(behind_pooler, change):
    run = behind_pooler()

    before = result(run(lambda: [client(), change()][0]))

    assert result(run(client)) != before


def test_a_connection_to_a_pooler_is_tested_without_a_reset(behind_pooler, monkeypatch):
    run = behind_pooler()
    monkeypatch.setattr(connection_reuse, "_TRUSTED_FOR", 0.0)
    before = result(run(client))

    with psycopg.connect(**connection.get_connection_params(), autocommit=True) as other_client:
        other_client.execute("PREPARE other AS SELECT 1")

        assert result(run(client)) == before
        assert other_client.execute("EXECUTE other").fetchone() == (1,)
