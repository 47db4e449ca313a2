"""The claimer leaves no job behind: after an error, while it is busy, and when it stops."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.models import ActiveJob
from tests import factories
from tests.app.jobs import noop
from tests.store.calls import claim_jobs, complete
from tests.worker.job_mix import new_worker
from tests.worker.stepped import stepped_worker

pytestmark = pytest.mark.quick

__all__ = ["new_worker", "stepped_worker"]


def test_after_an_error_only_the_jobs_of_a_lost_claim_are_claimed_again(connection, new_worker):
    factories.pending_job(job_name="backfill")
    worker = new_worker()
    worker_id = ActiveJob.objects.get().locked_by
    factories.pending_job(job_name="mail")
    claim_jobs(connection, worker_id=worker_id)

    worker.database_worker.claimer._after_error()

    assert worker.claim() == ["mail"]


def test_until_empty_runs_a_job_that_was_left_blocked(connection, new_worker):
    dependent = noop.using(after=noop.enqueue()).enqueue()
    complete(connection, *claim_jobs(connection).jobs)
    assert dependent.status == "blocked"

    worker = new_worker(until_empty=True)

    assert [job.id for job in worker.started] == [dependent.id]


def test_a_stopping_worker_requeues_a_lost_claim(connection, new_worker):
    factories.pending_job(job_name="backfill")
    claimer = new_worker().database_worker.claimer
    worker_id = ActiveJob.objects.get().locked_by
    lost = factories.pending_job(job_name="mail")
    claim_jobs(connection, worker_id=worker_id)

    claimer._after_error()
    claimer._before_end()

    assert ActiveJob.objects.get(status="pending") == lost


def test_a_stopping_worker_claims_nothing(new_worker):
    worker = new_worker()
    factories.pending_job(job_name="mail")
    worker.database_worker.claimer.prefer("default")

    worker.database_worker.claimer._stopping.set()

    assert worker.claim() == []


def test_a_busy_worker_makes_due_jobs_pending(new_worker):
    factories.pending_jobs(6, job_name="backfill")
    factories.scheduled_job(job_name="mail", due_in=timedelta(0))

    new_worker()

    assert not ActiveJob.objects.filter(status="scheduled").exists()
