"""After a run of fast jobs, a worker leaves the slow ones that it has no slot for to others."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.models import ActiveJob
from tests.factories import pending_job, pending_jobs
from tests.producer.notifications import add_worker
from tests.worker.job_mix import new_worker
from tests.worker.prefetching import claim, index, learn, worker
from tests.worker.stepped import stepped_worker

__all__ = ["new_worker", "stepped_worker", "worker"]


@pytest.mark.parametrize(("seconds", "kept"), [(None, 4), (60, 4), (0.5, 8), (0.001, 20)])
def test_a_job_is_prefetched_by_the_run_time_of_its_own_name(worker, seconds, kept):
    if seconds:
        learn(worker, "backfill", seconds)
    pending_jobs(10, job_name="mail")
    pending_jobs(20, job_name="backfill")

    assert claim(worker) == ["mail"] * 10 + ["backfill"] * kept
    untouched = ActiveJob.objects.filter(status="pending", attempt=0, claims=0, started_at=None)
    assert untouched.count() == 20 - kept


def test_jobs_that_were_left_start_in_order_as_slots_become_free(worker):
    jobs = [pending_job(job_name="backfill", group_key=f"group {n}") for n in range(6)]
    mail = pending_job(job_name="mail")

    assert claim(worker) == ["backfill"] * 4
    assert worker.finish() == ["mail", "backfill"]
    assert worker.finish("mail") + worker.finish() == ["backfill"]
    assert [job.id for job in worker.started[1:] if job.id != mail.id] == [job.id for job in jobs]


def test_a_job_with_a_limit_is_left_like_any_other(worker):
    pending_jobs(5, job_name="backfill")
    pending_job(job_name="limited")
    pending_jobs(5, job_name="backfill")

    assert claim(worker) == ["backfill"] * 4


def test_a_chunk_is_not_split(worker):
    worker.database_worker.admission.declared.registry.add(
        JobDefinition(name="index", function=index, chunk=10)
    )
    pending_jobs(10, job_name="index")

    claim(worker)

    assert worker.count() == {"index": 10}


def test_an_idle_worker_is_woken_for_the_jobs_that_were_left(worker, connection):
    add_worker(connection, "other")
    connection.execute("LISTEN channel_other")
    pending_jobs(5, job_name="backfill")

    claim(worker)

    assert [one.payload for one in connection.notifies(timeout=30, stop_after=1)] == ["default"]
