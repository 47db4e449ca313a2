"""A queue that no worker serves may be a typo."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.status.health import read_health
from tests import factories
from tests.monitoring.backlogs import add_leader, add_worker


def test_a_similar_queue_with_workers_is_suggested(connection):
    add_worker(connection, "email")
    add_leader(connection)
    due = factories.server_now() - timedelta(minutes=6)
    factories.pending_job(queue_name="emial", scheduled_at=due)

    (problem,) = read_health(connection, get_settings()).problems

    assert "'email'" in problem.detail
