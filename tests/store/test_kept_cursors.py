"""Single enqueues reuse psycopg's cursor, which must carry nothing over to the next one."""

from __future__ import annotations

import gc
from datetime import timedelta

import pytest
from django.db import DataError, connections, transaction
from django.utils import timezone

from django_pgjobs.adapters.psycopg import KEPT_CURSORS
from django_pgjobs.models import ActiveJob
from django_pgjobs.store.enqueue import NewJob, enqueue_plain_job


def insert(payload="{}"):
    job = NewJob("tests.noop", "default", 0, 0, payload, 1, 1)
    return enqueue_plain_job(connections["default"], job)


def insert_and_see_cursor(payload="{}"):
    seen = []

    def note_cursor(execute, sql, params, many, context):
        seen.append(context["cursor"].cursor)
        return execute(sql, params, many, context)

    with connections["default"].execute_wrapper(note_cursor):
        insert(payload)
    return seen[0]


def test_the_cursor_is_reused_without_the_arguments(db):
    cursor = insert_and_see_cursor()
    assert insert_and_see_cursor('{"password": "hunter2"}') is cursor

    # psycopg has the values in a list, in an attribute of an attribute.
    held = [cursor]
    for _ in range(4):
        held = gc.get_referents(*(one for one in held if not callable(one)))
        assert not any(isinstance(one, bytes | bytearray) and b"hunter2" in one for one in held)


def test_a_cursor_whose_statement_has_failed_is_dropped(db):
    cursor = insert_and_see_cursor()

    with pytest.raises(DataError), transaction.atomic():
        insert("not JSON")

    assert insert_and_see_cursor() is not cursor


def test_a_wrapper_may_close_the_cursor(db):
    insert_and_see_cursor().close()

    insert()

    assert ActiveJob.objects.count() == 2


def test_the_cursor_of_an_earlier_session_is_not_used(tables):
    insert()
    wrapper = connections["default"]
    # As after a connection has gone back to its pool, still open.
    with wrapper.connection:
        wrapper.connection = None

        with transaction.atomic():
            insert()
            transaction.set_rollback(True)

    assert ActiveJob.objects.count() == 1


def test_times_follow_the_settings(tables, settings):
    for zone in ("Asia/Tokyo", "America/Lima"):
        settings.USE_TZ = False
        settings.TIME_ZONE = zone

        assert abs(insert().created_at - timezone.now()) < timedelta(minutes=30)


def test_nothing_is_reused_if_psycopg_has_changed(db, monkeypatch):
    assert KEPT_CURSORS.problem is None
    monkeypatch.setitem(vars(KEPT_CURSORS), "holds", False)

    assert insert_and_see_cursor() is not insert_and_see_cursor()
