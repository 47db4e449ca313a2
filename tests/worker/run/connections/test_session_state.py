"""Queries of handlers: comments with the job's id, and state that they leave in the session."""

from __future__ import annotations

import contextvars
import sys
from uuid import uuid4

import psycopg
import pytest
from django.db import ProgrammingError, connection, connections
from django.db.backends.signals import connection_created

from django_pgjobs import JobContext
from django_pgjobs.exceptions import LeaseLost
from django_pgjobs.handler.context import set_running_job
from django_pgjobs.worker.run.connections import cleanup as connection_cleanup
from django_pgjobs.worker.run.connections.cleanup import QueryMonitor
from django_pgjobs.worker.run.connections.reuse import changes_session_state, is_stateless
from tests.fixtures.workers import wait_until


@pytest.fixture
def kept(tables):
    """Return Django's connection, persistent across jobs and not yet monitored."""
    # A worker in an earlier test may have started the monitor.
    connection_created.disconnect(dispatch_uid="pgjobs-query-monitor")
    connection.execute_wrappers.clear()
    connection.close()
    connection.settings_dict["CONN_MAX_AGE"] = None
    yield connection
    connection.settings_dict["CONN_MAX_AGE"] = 0
    connection.close()


@pytest.fixture
def pooled(tables):
    """Make Django use a connection pool of size one."""
    pytest.importorskip("psycopg_pool")
    connection.close()
    options = connection.settings_dict["OPTIONS"]
    options["pool"] = {"min_size": 1, "max_size": 1}
    watch = QueryMonitor(comments=True)
    watch._watch(connection)
    yield
    connection.close()
    connection.close_pool()
    del options["pool"]
    connection.execute_wrappers.remove(watch.execute)


@pytest.fixture
def as_handler(kept):
    """Return a function that executes queries as the handler of job 42 does; then it ends."""
    watch = QueryMonitor(comments=True)
    watch._watch(kept)

    def run(*queries, params=None):
        def handle():
            set_running_job(JobContext(id=42, name="n"))
            with connections["default"].cursor() as cursor:
                for query in queries:
                    cursor.execute(query, params)
                return cursor.fetchone() if cursor.description else None

        answer = contextvars.copy_context().run(handle)
        connection_cleanup.clean_connections()
        return answer

    yield run
    kept.execute_wrappers.remove(watch.execute)


OWN_QUERY = "SELECT query FROM pg_stat_activity WHERE pid = pg_backend_pid()"


def test_a_query_has_a_comment_with_the_job_id(as_handler):
    assert as_handler(OWN_QUERY) == (f"/* pgjobs job=42 */ {OWN_QUERY}",)


def test_a_query_outside_of_a_job_has_no_comment(as_handler, kept):
    with kept.cursor() as cursor:
        cursor.execute(OWN_QUERY)
        assert cursor.fetchone() == (OWN_QUERY,)


def test_comments_can_be_disabled(kept):
    watch = QueryMonitor(comments=False)
    context = {"connection": kept}

    def say(job_id):
        set_running_job(JobContext(id=job_id, name="n"))
        return watch.execute(lambda sql, *args: sql, "SELECT 1", None, False, context)

    assert contextvars.copy_context().run(say, 42) == "SELECT 1"


@pytest.mark.parametrize("threshold", [0, 5])
def test_a_query_that_would_be_prepared_is_left_as_it_is(as_handler, kept, monkeypatch, threshold):
    monkeypatch.setitem(kept.settings_dict, "OPTIONS", {"prepare_threshold": threshold})

    assert as_handler(OWN_QUERY) == (OWN_QUERY,)


def test_a_connection_is_watched_once(kept):
    watch = QueryMonitor(comments=True)
    before = len(kept.execute_wrappers)

    for _ in range(3):
        watch._watch(kept)

    assert len(kept.execute_wrappers) == before + 1
    kept.execute_wrappers.remove(watch.execute)


@pytest.mark.parametrize(
    "query",
    [
        "SET search_path = 'elsewhere'",
        "  set session characteristics as transaction read only",
        "SET ROLE NONE",
        "/* of a tool */ SET ROLE NONE",
        "-- of a tool\nSET ROLE NONE",
        "SELECT 1; SET ROLE NONE",
        "SELECT set_config('pgjobs.tenant', '7', false)",
        "SELECT pg_advisory_lock(1)",
        "SELECT pg_try_advisory_lock(1, 2)",
        "CREATE TEMPORARY TABLE IF NOT EXISTS scratch (n int)",
        "LISTEN orders",
        "RESET ROLE",
        "LOAD 'auto_explain'",
        "PREPARE own AS SELECT 1",
        "CREATE LOCAL TEMP TABLE scratch ()",
        "CREATE GLOBAL TEMP TABLE scratch ()",
        "SELECT pg_advisory_lock_shared(1)",
        "DECLARE own CURSOR WITH HOLD FOR SELECT 1",
        "/* of a\ntool */ SET ROLE NONE",
    ],
)
def test_state_that_outlives_a_transaction_is_recognized(query):
    assert changes_session_state(query)


def test_session_state_does_not_leak_into_the_next_job(as_handler):
    pid = "SELECT pg_backend_pid()"
    before = as_handler(pid)

    as_handler("SET search_path = 'elsewhere'")

    assert as_handler(pid) != before


@pytest.mark.parametrize(
    "clean", [connection_cleanup.clean_connections, connection_cleanup.close_connections]
)
def test_session_state_does_not_leak_through_a_connection_pool(pooled, clean):
    def run(query):
        def handle():
            set_running_job(JobContext(id=42, name="n"))
            with connections["default"].cursor() as cursor:
                cursor.execute(query)
                return cursor.fetchone() if cursor.description else None

        answer = contextvars.copy_context().run(handle)
        clean()
        return answer

    pid = "SELECT pg_backend_pid()"
    before = run(pid)
    assert run(pid) == before

    run("SET search_path = 'elsewhere'")
    assert run(pid) != before
    with pytest.raises(ProgrammingError):
        run("SET search_path = 'elsewhere'; COMMIT; SELECT FROM missing")
    clean()

    assert run("SHOW search_path") != ("elsewhere",)


@pytest.mark.parametrize(
    "query",
    [
        "SELECT 1",
        "/* SET ROLE NONE */ SELECT 1",
        "SET LOCAL search_path = 'elsewhere'",
        "SET TRANSACTION READ ONLY",
        "PREPARE TRANSACTION 'order'",
        "SET CONSTRAINTS ALL IMMEDIATE",
        "SELECT set_config('pgjobs.tenant', '7', true)",
        "SELECT pg_advisory_xact_lock(1)",
        "UPDATE orders SET state = 'paid'",
        "SELECT 'reset' AS word",
    ],
)
def test_transaction_scoped_state_causes_no_reconnect(query):
    assert not changes_session_state(query)


def test_a_cached_query_spoils_the_session_of_each_job(as_handler):
    query = "SELECT pg_backend_pid(), set_config('search_path', %s, false)"

    sessions = {as_handler(query, params=["elsewhere"]) for _ in range(3)}

    assert len(sessions) == 3


@pytest.mark.parametrize("params", [None, [7]])
@pytest.mark.parametrize("length", [0, 5000])
@pytest.mark.parametrize(
    ("query", "expected"),
    [("SELECT %s", True), ("SET LOCAL app.tenant = %s", False), ("SET ROLE %s", False)],
)
def test_the_cache_changes_no_verdict(query, expected, length, params):
    assert [is_stateless(query.rjust(length), params) for _ in range(2)] == [expected] * 2


class Text(str):
    __slots__ = ()


@pytest.mark.parametrize(
    ("kind", "length", "params", "is_cached"),
    [(str, 4096, (), True), (str, 4097, (), False), (str, 0, None, False), (Text, 0, (), False)],
)
def test_only_short_queries_with_parameters_stay_in_memory(kind, length, params, is_cached):
    query = kind(f"SELECT '{uuid4()}'".ljust(length))
    references = sys.getrefcount(query)

    is_stateless(query, params)

    assert (sys.getrefcount(query) > references) is is_cached


def test_later_queries_evict_a_cached_one():
    query = f"SELECT '{uuid4()}'"
    references = sys.getrefcount(query)
    is_stateless(query, ())

    for number in range(256):
        is_stateless(f"SELECT {number}", ())

    assert sys.getrefcount(query) == references


def test_a_clean_connection_is_kept(as_handler):
    assert as_handler("SELECT pg_backend_pid()") == as_handler("SELECT pg_backend_pid()")


def test_the_search_path_of_django_tenants_causes_no_reconnect(as_handler, kept, monkeypatch):
    pid = "SELECT pg_backend_pid()"
    before = as_handler(pid)
    # Its backend sets this to mark the next query as its own.
    monkeypatch.setattr(kept, "_setting_search_path", True, raising=False)

    as_handler("SET search_path = public")

    assert as_handler(pid) == before


def test_the_log_of_queries_does_not_grow(as_handler, kept, settings):
    settings.DEBUG = True

    as_handler("SELECT 1")

    assert len(kept.queries_log) == 0


def test_a_refused_query_does_not_hide_whose_lock_a_shared_session_holds(as_handler, kept):
    holder, ended = JobContext(id=1, name="n"), JobContext(id=2, name="n")

    def query(job, sql):
        set_running_job(job)
        with kept.cursor() as cursor:
            cursor.execute(sql)

    contextvars.copy_context().run(query, holder, "SELECT pg_advisory_lock(7)")
    pid = kept.connection.info.backend_pid
    connection_cleanup.end_database_work(ended)
    with pytest.raises(LeaseLost):
        contextvars.copy_context().run(query, ended, "SELECT 1")

    connection_cleanup.end_database_work(holder)

    with psycopg.connect(**kept.get_connection_params(), autocommit=True) as other:
        locks = "SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = %s"
        wait_until(lambda: not other.execute(locks, [pid]).rowcount, "the lock is free")


def test_a_monitor_watches_new_connections_until_it_stops(kept, monkeypatch):
    monkeypatch.setattr(QueryMonitor, "is_started", False)
    monitor = QueryMonitor(comments=False)

    monitor.start()
    try:
        kept.ensure_connection()
        assert QueryMonitor.is_started
        assert monitor.execute in kept.execute_wrappers
    finally:
        monitor.stop()
    kept.close()
    kept.ensure_connection()

    assert not QueryMonitor.is_started
    assert monitor.execute not in kept.execute_wrappers
