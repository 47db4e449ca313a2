"""An enqueue leaves the project's connection as it found it."""

from __future__ import annotations

import pytest
from django.db import connections, transaction

from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.enqueueing import enqueue_one
from tests.store.calls import new_job

#: More than psycopg's default threshold for preparing a statement.
OFTEN = 10


@pytest.fixture
def fresh(tables):
    """Return Django's connection, newly opened."""
    connections["default"].close()
    yield connections["default"]
    connections["default"].close()


def enqueue(*, times=OFTEN):
    for _ in range(times):
        enqueue_one(new_job())


def test_the_projects_prepared_statements_survive_enqueues_and_a_rollback(fresh):
    with fresh.cursor() as cursor:
        cursor.execute("PREPARE mine AS SELECT 1")
        with transaction.atomic():
            enqueue()
            transaction.set_rollback(True)
        enqueue()

        cursor.execute("SELECT name FROM pg_prepared_statements")
        assert cursor.fetchall() == [("mine",)]


def test_each_enqueue_is_one_query(fresh, django_assert_num_queries):
    with django_assert_num_queries(OFTEN):
        enqueue()


def test_execute_wrappers_see_every_enqueue(fresh):
    seen = []

    def note(execute, sql, *rest):
        seen.append(sql)
        return execute(sql, *rest)

    with fresh.execute_wrapper(note):
        enqueue()

    assert len(seen) == OFTEN


def test_the_health_check_replaces_a_broken_connection(fresh, connection, monkeypatch):
    monkeypatch.setitem(fresh.settings_dict, "CONN_HEALTH_CHECKS", value=True)
    monkeypatch.setitem(fresh.settings_dict, "CONN_MAX_AGE", None)
    enqueue(times=1)
    connection.execute(
        "SELECT pg_terminate_backend(%s, 60000)", [fresh.connection.info.backend_pid]
    )
    # As between two requests.
    fresh.close_if_unusable_or_obsolete()

    enqueue(times=1)

    assert ActiveJob.objects.count() == 2
