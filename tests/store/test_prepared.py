"""Prepared statements on Django's connections."""

from __future__ import annotations

from contextlib import suppress

import pytest
from django.db import connections, transaction

from django_pgjobs.models import ActiveJob
from django_pgjobs.store.connections.prepared import PREPARE_AFTER
from django_pgjobs.store.enqueue import enqueue_plain_job
from tests.store.test_enqueue import new_job


@pytest.fixture
def fresh(tables):
    """Return Django's connection, newly made."""
    connections["default"].close()
    return connections["default"]


def enqueue(wrapper, *, times=PREPARE_AFTER + 2):
    for _ in range(times):
        enqueue_plain_job(wrapper, new_job())


def prepared(wrapper):
    """Return how many statements of ours its server session keeps."""
    with wrapper.cursor() as cursor:
        cursor.execute("SELECT count(*) FROM pg_prepared_statements WHERE statement ~ 'enqueue'")
        return cursor.fetchone()[0]


def test_a_connection_that_enqueues_often_keeps_the_plan(fresh):
    enqueue(fresh, times=PREPARE_AFTER)
    before = prepared(fresh)
    enqueue(fresh, times=1)

    assert (before, prepared(fresh)) == (0, 1)


def test_a_cursor_that_a_simple_test_case_has_restored_is_no_observer(fresh, monkeypatch):
    monkeypatch.setattr(fresh, "cursor", fresh.cursor)
    enqueue(fresh)

    assert prepared(fresh) == 1


def test_each_enqueue_is_one_query_of_the_caller(fresh, django_assert_num_queries):
    enqueue(fresh)

    with django_assert_num_queries(PREPARE_AFTER + 2):
        enqueue(fresh)


def test_wrappers_around_the_queries_see_every_enqueue(fresh):
    seen = []

    def note(execute, sql, *rest):
        seen.append(sql)
        return execute(sql, *rest)

    with fresh.execute_wrapper(note):
        enqueue(fresh)

    assert len(seen) == PREPARE_AFTER + 2


def test_the_queries_of_the_project_are_still_not_prepared(fresh):
    enqueue(fresh)
    for _ in range(20):
        prepared(fresh)

    with fresh.cursor() as cursor:
        cursor.execute("SELECT statement FROM pg_prepared_statements")
        assert len(cursor.fetchall()) == 1


def test_behind_a_pooler_nothing_is_prepared(fresh, pooled_alias):
    pooled = fresh.copy()
    pooled.settings_dict = connections[pooled_alias].settings_dict
    enqueue(pooled)

    assert prepared(pooled) == 0
    pooled.close()


def test_who_observes_the_cursors_of_django_sees_every_enqueue(fresh, monkeypatch):
    seen = []
    cursor = fresh.cursor

    def observed():
        seen.append(cursor())
        return seen[-1]

    monkeypatch.setattr(fresh, "cursor", observed)
    enqueue(fresh)

    assert len(seen) == PREPARE_AFTER + 2


def test_the_session_may_forget_its_plans(fresh):
    enqueue(fresh)
    with fresh.cursor() as cursor:
        cursor.execute("DISCARD ALL")

    enqueue(fresh, times=2)

    assert ActiveJob.objects.count() == PREPARE_AFTER + 4


def test_enqueues_are_prepared_after_a_rollback_too(fresh):
    enqueue(fresh)
    with transaction.atomic():
        with suppress(ZeroDivisionError), transaction.atomic():
            raise ZeroDivisionError
        enqueue(fresh, times=1)

    assert prepared(fresh) == 1


def test_a_project_can_keep_its_own_plans_over_a_rollback(fresh, monkeypatch):
    monkeypatch.setitem(fresh.settings_dict, "OPTIONS", {"prepare_threshold": None})
    enqueue(fresh)
    with fresh.cursor() as cursor:
        cursor.execute("PREPARE ours AS SELECT 1")
        with suppress(ZeroDivisionError), transaction.atomic():
            enqueue(fresh, times=1)
            raise ZeroDivisionError

        cursor.execute("EXECUTE ours")

    assert prepared(fresh) == 0


def test_the_health_check_replaces_a_broken_connection(fresh, connection, monkeypatch):
    monkeypatch.setitem(fresh.settings_dict, "CONN_HEALTH_CHECKS", value=True)
    monkeypatch.setitem(fresh.settings_dict, "CONN_MAX_AGE", None)
    enqueue(fresh)
    connection.execute(
        "SELECT pg_terminate_backend(%s, 60000)", [fresh.connection.info.backend_pid]
    )
    # As between two requests.
    fresh.close_if_unusable_or_obsolete()

    enqueue(fresh, times=1)

    assert ActiveJob.objects.count() == PREPARE_AFTER + 3
    fresh.close()


def test_a_wrapper_around_an_enqueue_may_enqueue(fresh):
    def follow(execute, sql, params, *rest):
        result = execute(sql, params, *rest)
        if params["job_name"] == "outer":
            enqueue(fresh, times=1)
        return result

    enqueue(fresh)
    with fresh.execute_wrapper(follow):
        outer = enqueue_plain_job(fresh, new_job(job_name="outer"))

    assert ActiveJob.objects.get(id=outer.id).job_name == "outer"
