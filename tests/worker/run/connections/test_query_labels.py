"""The comment with a job's id is added after the project's execute wrappers have run."""

from __future__ import annotations

from contextvars import copy_context

import psycopg
import pytest
from django.db import ProgrammingError, connections, transaction
from psycopg._queries import _query2pg_client

from django_pgjobs import JobContext
from django_pgjobs.handler.context import set_running_job
from django_pgjobs.store.connections import poolers
from django_pgjobs.store.monitoring.jobs import job_query_comment
from django_pgjobs.worker.run.connections.cleanup import QueryMonitor
from tests.app.jobs import noop


def query():
    with connections["default"].cursor() as cursor:
        cursor.execute("SELECT 1")


@pytest.mark.parametrize("handler", [query, noop.enqueue], ids=["its own", "ours"])
def test_the_comment_that_a_force_stop_looks_for_comes_first(connection, monkeypatch, handler):
    wrapper = connections["default"]
    wrapper.ensure_connection()

    def annotate(execute, sql, *rest):
        # django-pghistory tells by the first word whether it may add a statement.
        assert job_query_comment(42) not in sql
        return execute(f"/* context */ {sql}", *rest)

    monitor = QueryMonitor(comments=True)
    monkeypatch.setattr(wrapper, "execute_wrappers", [monitor.execute, annotate])
    context = copy_context()
    context.run(set_running_job, JobContext(id=42, name="n"))
    context.run(handler)

    pid = wrapper.connection.info.backend_pid
    ((sent,),) = connection.execute("SELECT query FROM pg_stat_activity WHERE pid = %s", [pid])
    assert sent.startswith(f"{job_query_comment(42)} /* context */")


@pytest.fixture
def as_job(tables, monkeypatch):
    """Return a function that calls another as a job's handler, with comments."""
    monitor = QueryMonitor(comments=True)
    monkeypatch.setattr(connections["default"], "execute_wrappers", [monitor.execute])

    def as_job(job_id, function, *arguments):
        context = copy_context()
        context.run(set_running_job, JobContext(id=job_id, name="n"))
        context.run(function, *arguments)

    return as_job


@pytest.mark.parametrize("cursor_class", [psycopg.ClientCursor, psycopg.Cursor])
@pytest.mark.parametrize(
    ("value", "params"),
    [("%s", ["a"]), ("%(x)s", {"x": "a"}), ("'a'", None), ("'a'", ()), ("left(%s, 1)", ("a%s",))],
)
def test_the_comment_leaves_the_values_alone(as_job, cursor_class, value, params):
    wrapper = connections["default"]
    wrapper.ensure_connection()
    with wrapper.make_cursor(cursor_class(wrapper.connection)) as cursor:
        as_job(42, cursor.execute, f"SELECT current_query(), {value}::text", params)
        sent, found = cursor.fetchone()

    assert sent.startswith(f"{job_query_comment(42)} SELECT")
    assert found == "a"


def test_the_comment_leaves_many_rows_and_errors_alone(as_job):
    with connections["default"].cursor() as cursor:
        as_job(42, cursor.executemany, "SELECT %s", [[1]])
        with pytest.raises(ProgrammingError, match="1 placeholders but 2"):
            as_job(42, cursor.execute, "SELECT %s", [1, 2])


def test_psycopg_parses_a_query_once_for_all_jobs(as_job):
    misses = []
    with connections["default"].cursor() as cursor:
        for job_id in (1, 2):
            as_job(job_id, cursor.execute, "SELECT %s", [1])
            misses.append(_query2pg_client.cache_info().misses)

    assert misses[0] == misses[1]


def test_behind_a_pooler_a_transaction_without_comments_is_labeled(tables, monkeypatch):
    wrapper, context = connections["default"], copy_context()
    monkeypatch.setattr(poolers, "_pooled", {"default"})
    monkeypatch.setattr(wrapper, "execute_wrappers", [QueryMonitor(comments=False).execute])
    context.run(set_running_job, JobContext(id=42, name="n"))

    with transaction.atomic():
        context.run(query)
        assert wrapper.connection.info.parameter_status("application_name") == job_query_comment(
            42
        )

    assert wrapper.connection.info.parameter_status("application_name") != job_query_comment(42)
