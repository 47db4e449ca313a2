"""Jobs in any state, as they would be in production."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.exceptions import InvalidPayload
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import actions
from django_pgjobs.states import JobStatus
from django_pgjobs.testing import advance, make_job, run_jobs
from tests import factories
from tests.app.jobs import add, noop
from tests.invariants import check_invariants

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize("status", JobStatus.values)
def test_a_job_can_be_created_in_each_state(status):
    job = make_job(add.using(queue="sums", tenant=3), status, 1, right=2)

    assert (job.status, job.queue_name, job.tenant_id) == (status, "sums", 3)
    assert job.payload == {"left": 1, "right": 2}
    assert job.attempt == (status in {"running", "failed", "completed", "dead"})


@pytest.mark.parametrize("status", JobStatus.values)
def test_created_jobs_satisfy_the_invariants(status):
    make_job(noop, status)

    assert check_invariants(connection.connection) == []


def test_a_delayed_job_keeps_its_delay():
    job = make_job(noop.using(delay=timedelta(days=2)), "scheduled")

    assert job.scheduled_at - job.created_at == timedelta(days=2)


def test_pauses_and_caps_do_not_interfere():
    actions.pause(None, "default")
    factories.TenantConfigFactory(tenant_id=1, max_concurrent_jobs=0)

    assert make_job(noop.using(tenant=1), "running").status == "running"


def test_a_job_continues_from_its_state():
    running = make_job(noop, "running")
    failed = make_job(noop, "failed")

    assert run_jobs() == []
    advance("1h")
    assert {run.id: run.attempt for run in run_jobs()} == {running.id: 2, failed.id: 2}


def test_invalid_input_is_rejected():
    with pytest.raises(ValueError, match="'done' is not a valid JobStatus"):
        make_job(noop, "done")
    with pytest.raises(InvalidPayload):
        make_job(noop, "dead", order_id=1)
    assert not ActiveJob.objects.exists()
