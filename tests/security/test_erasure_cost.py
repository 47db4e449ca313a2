"""An erasure sends no statements for pages of rows that have nothing to read."""

from __future__ import annotations

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgjobs import enqueue_many
from django_pgjobs.operations import Person, erase
from django_pgjobs.operations.privacy.task_search import PAGE_SIZE
from tests.app.jobs import echo
from tests.backend.shop_tasks import nudge

pytestmark = pytest.mark.django_db


def erase_among(tasks, orders):
    """Enqueue more tasks. Return how many are erased, and how many statements apply the regex."""
    nudge.get_backend().validate_task(nudge)
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT pgjobs_enqueue(%s, jsonb_build_object('args', ARRAY[1, n])) "
            "FROM generate_series(1, %s) AS n",
            [nudge.module_path, tasks],
        )
    searches = []

    def note_search(execute, sql, *args):
        if " ~ " in str(sql):
            searches.append(sql)
        return execute(sql, *args)

    with connection.execute_wrapper(note_search):
        erased = sum(erase(Person(arguments={"order_id": order})).jobs for order in orders)
    return erased, len(searches)


def test_more_pages_need_no_more_searches():
    _, few = erase_among(3, [1])
    _, many = erase_among(3 * PAGE_SIZE, [1])

    assert 0 < many <= few


def test_tasks_are_found_at_both_ends_of_every_page():
    orders = [1, PAGE_SIZE, PAGE_SIZE + 1, 2 * PAGE_SIZE, 2 * PAGE_SIZE + 1]

    assert erase_among(2 * PAGE_SIZE + 1, orders)[0] == len(orders)


def test_a_text_search_needs_no_more_statements_for_more_jobs():
    counts = []
    for jobs in (1, 1, 300):
        enqueue_many(echo.prepare(number) for number in range(jobs))
        with CaptureQueriesContext(connection) as statements:
            erase(Person(text="Ann Lee"))
        counts.append(len(statements))

    assert 0 < counts[2] <= counts[1]
