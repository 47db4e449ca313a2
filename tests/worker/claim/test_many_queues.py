"""No number of queues hides one of them."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from django.urls import reverse

from django_pgjobs import monitoring
from django_pgjobs.maintenance.stager import Stager
from django_pgjobs.monitoring.metrics import read_samples
from django_pgjobs.worker.claim.poller import Poller
from django_pgjobs.worker.claim.queue_order import QueueOrder
from tests.monitoring.backlogs import add_worker

QUEUES = [f"q{number:04}" for number in range(1_005)]
LAST = QUEUES[-1]


@pytest.fixture(autouse=True)
def _one_job_each(connection):
    connection.execute(
        """
        INSERT INTO jobs_active (epoch, queue_name, created_at, scheduled_at, status, job_name)
        SELECT (SELECT last_value FROM jobs_epoch), name, now(), now(), 'pending', 'tests.noop'
        FROM unnest(%s::text[]) AS name
        """,
        [QUEUES],
    )


def test_a_worker_discovers_every_queue(connection):
    context = SimpleNamespace(session=SimpleNamespace(connection=connection), order=QueueOrder({}))

    Poller(context=context, discovers_queues=True).discover_if_due(force=True)

    assert sorted(context.order.names) == QUEUES


def test_maintenance_wakes_the_worker_of_the_last_queue(connection):
    add_worker(connection)
    connection.execute(
        "UPDATE job_workers SET channel = 'last', idle_since = now(), queues = %s, "
        "idle_queues = %s",
        [QUEUES, [LAST]],
    )
    connection.execute("LISTEN last")

    Stager().run_once(connection, batch_size=10)

    assert [one.payload for one in connection.notifies(timeout=10, stop_after=1)] == [LAST]


@pytest.mark.slow
def test_health_metrics_and_the_admin_show_every_queue(admin_client):
    pending = [labels for name, labels, _ in read_samples() if name == "pgjobs_queue_pending_jobs"]

    assert pending == [(queue,) for queue in QUEUES]
    assert [queue["queue"] for queue in monitoring.health()["queues"]] == QUEUES
    assert LAST in admin_client.get(reverse("admin:app_list", args=["django_pgjobs"])).text
