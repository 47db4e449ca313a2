"""Requests to cancel children that wait to be copied to the other shards."""

from __future__ import annotations

from django_pgjobs.store.steps.children import add_forwards, list_forwards


def test_the_newest_come_first_so_that_a_backlog_delays_no_other(connection):
    for workflow in (1, 2, 3):
        add_forwards(connection, [workflow], token="t", successor_id=10 + workflow)

    assert [one.workflow_id for one in list_forwards(connection, limit=2)] == [3, 2]
    assert [one.workflow_id for one in list_forwards(connection, limit=2, successor_id=11)] == [1]
