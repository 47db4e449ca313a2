"""The comment with a job's id is added after the project's execute wrappers have run."""

from __future__ import annotations

from contextvars import copy_context

import pytest
from django.db import connections, transaction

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
