"""Our statements run under execute wrappers that rewrite SQL."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from datetime import UTC, datetime
from functools import partial

import pytest
import time_machine
from django.db import connection, connections, transaction
from django.db.models.signals import post_save
from django.test.utils import CaptureQueriesContext
from psycopg.sql import SQL

from django_pgjobs.migrations._names import find_hiding
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.monitoring import health
from django_pgjobs.operations import put_schedule
from django_pgjobs.store.celery.results import locked_chord
from django_pgjobs.store.monitoring.server import read_only
from django_pgjobs.store.run.handlers import SuccessRecorder, check_fence
from django_pgjobs.testing import run_jobs
from tests.app.jobs import echo, noop

pytestmark = pytest.mark.django_db

SET_USER = "SELECT set_config('shop.user', %s, true)"


def last_result(cursor):
    while cursor.nextset():
        pass
    return cursor


def prepend_positional(execute, sql, params, *rest):
    """Act like pgtrigger.ignore()."""
    return last_result(execute(f"{SET_USER}; {sql}", ["ann", *(params or ())], *rest))


def prepend_named(execute, sql, params, *rest):
    """Act like pghistory.context()."""
    if not isinstance(params, Mapping):
        return prepend_positional(execute, sql, params, *rest)
    return last_result(execute(f"{SET_USER % '%(u)s'}; {sql}", {**params, "u": "ann"}, *rest))


def prepend_composed(execute, sql, *rest):
    return last_result(execute(SQL("SELECT 1; ") + SQL(sql), *rest))


def append(text, execute, sql, *rest):
    return execute(sql + text, *rest)


def as_tuple(execute, sql, params, *rest):
    return execute(sql, params and tuple(params), *rest)


def send_separately(execute, sql, params, *rest):
    execute("SET LOCAL shop.name = %s", ["ann"], *rest)
    return execute(sql, params, *rest)


@pytest.fixture(
    params=[
        prepend_positional,
        prepend_named,
        prepend_composed,
        pytest.param(partial(append, "; SELECT 1"), id="append"),
        as_tuple,
        send_separately,
    ]
)
def rewriting(request, db):
    with connection.execute_wrapper(request.param):
        yield


def test_a_job_is_enqueued_once_and_runs(rewriting):
    before = list(connection.execute_wrappers)

    job = echo.enqueue(value="100%; sure")

    assert connection.execute_wrappers == before
    assert len(run_jobs()) == 1
    assert job.result == "100%; sure"


def test_arguments_stay_out_of_the_sql_text(rewriting):
    with CaptureQueriesContext(connection) as queries:
        echo.enqueue(value="secret")
        put_schedule(echo, name="daily", cron="0 0 * * *", arguments={"value": "secret"})

    assert CronSchedule.objects.get(name="daily").payload == {"value": "secret"}
    assert "secret" not in str(queries.captured_queries)


def test_an_atomic_jobs_pipeline_runs(rewriting, monkeypatch):
    wrapper = connections["default"]
    monkeypatch.setattr(wrapper, "pgjobs_is_watched", True, raising=False)

    with transaction.atomic():
        assert check_fence(SuccessRecorder(wrapper), 1, 1) == []


def test_the_edits_of_other_wrappers_are_kept():
    with (
        connection.execute_wrapper(partial(append, " /* outer */")),
        connection.execute_wrapper(prepend_positional),
        connection.execute_wrapper(partial(append, " /* inner */;")),
        CaptureQueriesContext(connection) as queries,
    ):
        noop.enqueue()

    assert queries[0]["sql"].endswith("/* outer */ /* inner */;")


def test_a_frozen_clock_still_applies():
    then = datetime(2031, 1, 1, tzinfo=UTC)
    with connection.execute_wrapper(prepend_positional), time_machine.travel(then, tick=False):
        noop.enqueue()

    assert ActiveJob.objects.get().scheduled_at == then


def test_the_queries_of_a_signal_receiver_are_rewritten():
    users = []

    def receive(**kwargs):
        with connection.execute_wrapper(prepend_positional), connection.cursor() as cursor:
            users.extend(cursor.execute("SELECT current_setting('shop.user')").fetchone())

    post_save.connect(receive, CronSchedule)
    try:
        put_schedule(noop, name="daily", cron="0 0 * * *")
    finally:
        post_save.disconnect(receive, CronSchedule)

    assert users == ["ann"]


@pytest.mark.parametrize(
    ("begin", "level"),
    [
        (read_only, "repeatable read"),
        (partial(locked_chord, group_id="chord", kept=None), "read committed"),
    ],
)
def test_nothing_precedes_the_choice_of_an_isolation_level(tables, begin, level):
    with closing(connection), connection.cursor() as cursor:
        cursor.execute("SET default_transaction_isolation = serializable")
        with connection.execute_wrapper(prepend_positional), begin(connections["default"]):
            assert cursor.execute("SHOW transaction_isolation").fetchone() == (level,)


def test_the_health_report_can_read_the_schema(tables):
    with connection.execute_wrapper(prepend_positional):
        assert find_hiding(connection, ["jobs_active"]) == []
        assert health()
