"""Telling the session of a handler's lost connection from a later one."""

from __future__ import annotations

from datetime import timedelta

import psycopg

from django_pgjobs.store.run.handlers import (
    cancel_orphaned_query,
    end_orphaned_session,
    is_session_working,
)
from tests.fixtures.database import TIMEOUT, wait_until_blocked
from tests.fixtures.workers import wait_until
from tests.store.rows import HOUR

JUST_NOW = timedelta(0)


def test_a_newer_session_with_the_same_pid_is_no_orphan(connect):
    worker, pid = connect(), connect().info.backend_pid

    assert cancel_orphaned_query(worker, pid, None, opened=JUST_NOW, lost=JUST_NOW)
    assert not cancel_orphaned_query(worker, pid, None, opened=HOUR, lost=JUST_NOW)


def test_a_comment_identifies_only_an_open_transaction_from_before_the_loss(connect):
    worker, handler, comment = connect(), connect(), "/* job 1 */"

    handler.execute(f"{comment} SELECT 1")
    assert not cancel_orphaned_query(worker, None, comment, opened=HOUR, lost=JUST_NOW)

    with handler.transaction():
        handler.execute(f"{comment} SELECT 1")
        assert cancel_orphaned_query(worker, None, comment, opened=HOUR, lost=JUST_NOW)
        assert not cancel_orphaned_query(worker, None, comment, opened=HOUR, lost=HOUR)


def test_a_working_session_is_recognized_and_its_query_cancelled(background, connect):
    worker, handler, comment = connect(), connect(), "/* job 1 */"
    pid = handler.info.backend_pid
    worker.execute("SELECT pg_advisory_lock(1)")
    query = background(handler.execute, f"{comment} SELECT pg_advisory_xact_lock(1)")
    try:
        wait_until_blocked(worker, handler)
        assert is_session_working(worker, pid, None, age=HOUR)
        assert is_session_working(worker, None, comment, age=HOUR)
        assert is_session_working(worker, None, None, age=JUST_NOW)
        assert not is_session_working(worker, -1, None, age=JUST_NOW)

        cancel_orphaned_query(worker, pid, None, opened=JUST_NOW, lost=JUST_NOW)

        assert isinstance(query.exception(TIMEOUT), psycopg.errors.QueryCanceled)
    finally:
        worker.execute("SELECT pg_advisory_unlock(1)")
    wait_until(lambda: not is_session_working(worker, pid, None, age=JUST_NOW), "it is idle")


def test_only_the_session_with_the_label_of_the_job_is_ended(connect):
    worker, handler, other = connect(), connect(), connect()
    handler.execute("BEGIN; SET LOCAL application_name = 'job 1'; SELECT pg_advisory_lock(1)")
    other.execute("BEGIN; SET LOCAL application_name = 'job 2'")

    end_orphaned_session(worker, None, "job 1", opened=HOUR, lost=JUST_NOW)

    worker.execute(f"SET LOCAL lock_timeout = '{TIMEOUT} s'; SELECT pg_advisory_xact_lock(1)")
    handler.close()
    assert other.execute("SELECT 1").fetchone() == (1,)
