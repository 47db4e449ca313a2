"""Telling the session of a handler's lost connection from a later one."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs.store.handlers import cancel_orphaned_query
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
