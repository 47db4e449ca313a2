"""A prefetched job that expires while it waits for a slot doesn't start."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.maintenance.stager import Expirer
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.worker.run.execution import Execution
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from tests.factories import pending_job, pending_jobs, server_now
from tests.worker.job_mix import new_worker
from tests.worker.prefetching import claim, index, worker
from tests.worker.stepped import stepped_worker

__all__ = ["new_worker", "stepped_worker", "worker"]


HOUR = timedelta(hours=1)


@pytest.fixture
def run_last(worker):
    """Return a function that claims behind four jobs, lets time pass, and runs the last call."""
    pending_jobs(4, job_name="mail")

    def run_last(after):
        claim(worker)
        worker.clock.now += after.total_seconds()
        registry = worker.database_worker.admission.declared.registry
        execution = Execution(registry=registry, watch=DeadlineWatch(), grace=HOUR)
        execution.run(worker.database_worker.in_flight.all()[-1].chunk_members[0])
        worker.database_worker.finisher.take_step()

    return run_last


def test_a_job_that_gets_its_slot_in_time_runs(run_last):
    job = pending_job(job_name="mail", expires_at=server_now() + HOUR)

    run_last(after=HOUR / 2)

    assert CompletedJob.objects.get(pk=job.id).status == "completed"


@pytest.mark.parametrize("max_attempts", [1, 5])
def test_a_job_that_gets_its_slot_too_late_expires(run_last, connection, max_attempts):
    job = pending_job(job_name="mail", expires_at=server_now() + HOUR, max_attempts=max_attempts)

    run_last(after=2 * HOUR)
    ActiveJob.objects.filter(pk=job.id).update(expires_at=server_now())

    assert Expirer().run_once(connection, batch_size=9).touched == [job.id]


def test_a_job_that_may_run_after_its_expiry_is_not_requeued_again(run_last):
    now = server_now()
    job = pending_job(job_name="mail", started_at=now - 2 * HOUR, expires_at=now - HOUR)

    run_last(after=HOUR)

    assert CompletedJob.objects.get(pk=job.id).status == "completed"


def test_a_chunk_is_requeued_if_any_of_its_jobs_has_expired(worker, run_last):
    worker.database_worker.admission.declared.registry.add(
        JobDefinition(name="index", function=index, chunk=2)
    )
    pending_job(job_name="index")
    pending_job(job_name="index", expires_at=server_now() + HOUR)

    run_last(after=2 * HOUR)

    assert ActiveJob.objects.filter(status="pending", attempt=0, claims=1).count() == 2
