"""Staging tells an idle claimer how long it may sleep."""

from __future__ import annotations

from math import inf
from types import SimpleNamespace

import pytest

from django_pgjobs.worker.claim.chores import WorkFinder
from tests.worker.claims import fill


@pytest.fixture
def finder(connection):
    context = SimpleNamespace(session=SimpleNamespace(connection=connection))
    return WorkFinder(context=context, discovers_queues=False)


def test_an_idle_worker_sleeps_no_longer_than_until_a_job_is_due(connection, finder):
    fill(connection, 1, 1)
    connection.execute(
        "UPDATE jobs_active SET status = 'scheduled', scheduled_at = now() + interval '1 hour'"
    )

    assert not finder.stage(None)

    assert 3_500 < finder.due_in() <= 3_600


def test_without_a_waiting_job_nothing_limits_the_sleep(finder):
    assert not finder.stage(None)

    assert finder.due_in() == inf
