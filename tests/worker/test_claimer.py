"""The claimer recovers the jobs that an error or a dead worker has left behind."""

from __future__ import annotations

from django_pgjobs.models import ActiveJob
from tests import factories
from tests.app.jobs import noop
from tests.store.calls import claim_jobs, complete
from tests.worker.test_bypass import new_worker

__all__ = ["new_worker"]


def test_after_an_error_only_the_jobs_of_a_lost_claim_are_claimed_again(connection, new_worker):
    factories.pending_job(job_name="backfill")
    worker = new_worker()
    worker_id = ActiveJob.objects.get().locked_by
    factories.pending_job(job_name="mail")
    claim_jobs(connection, worker_id=worker_id)

    worker.feed.claimer._after_error()

    assert worker.claim() == ["mail"]


def test_until_empty_runs_a_job_that_was_left_blocked(connection, new_worker):
    dependent = noop.using(after=noop.enqueue()).enqueue()
    complete(connection, *claim_jobs(connection).jobs)
    assert dependent.status == "blocked"

    worker = new_worker(until_empty=True)

    assert [job.id for job in worker.started] == [dependent.id]
