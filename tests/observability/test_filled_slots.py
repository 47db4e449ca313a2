"""A diagnosis names the jobs that fill the slots."""

from __future__ import annotations

import pytest

from django_pgjobs.models import JobWorker
from django_pgjobs.observability.jobs.obstacles import explain_free_slots, take_snapshot
from tests import factories
from tests.observability.test_diagnosis import add_worker, reasons


@pytest.fixture
def waiting(connection):
    add_worker(connection, running=3)
    factories.running_job(worker="w", job_name="shop.export", tenant_id=1)
    for _ in range(2):
        factories.running_job(worker="w", job_name="shop.import", tenant_id=2, queue_name="bulk")
    factories.running_job(worker="of another queue", job_name="shop.resize", tenant_id=1)
    return factories.pending_job(tenant_id=1)


def test_the_jobs_of_the_queues_workers_are_named_by_number(waiting):
    assert " shop.import (2), shop.export (1)." in " ".join(reasons(waiting))


def test_a_limited_user_sees_no_job_of_another_tenant(waiting):
    snapshot = take_snapshot(waiting, shows_errors=False, is_limited=True)

    assert explain_free_slots(snapshot, waiting, False).endswith(": shop.export (1).")


def test_jobs_that_were_claimed_since_the_last_heartbeat_count(waiting):
    JobWorker.objects.update(running=0, slots={})

    assert " shop.import (2), shop.export (1)." in " ".join(reasons(waiting))
