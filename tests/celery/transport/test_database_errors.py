"""A task whose insert fails doesn't let its request appear to commit."""

from __future__ import annotations

from tests.producer.database_errors import request

from . import tasks


def test_a_caught_error_marks_the_request_for_rollback(connection):
    assert request(connection, lambda: tasks.add.delay(1, 2)) == (False, False)
