"""The success of a job whose cancellation was requested while it ran."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store.finish.finishing import Success, complete_jobs
from tests.factories import WORKER, running_job
from tests.store import rows
from tests.store.rows import select

pytestmark = pytest.mark.django_db


def succeed(jobs, **values):
    successes = [Success(job.id, job.fence_token, "7", **values) for job in jobs]
    return complete_jobs(connection, successes, worker_id=WORKER)


def test_each_cancelled_job_among_successes_keeps_its_log():
    jobs = [running_job(cancel_requested=requested) for requested in (True, False, True)]

    ended = succeed(jobs, log="Paid.")

    assert sorted(job.status for job in ended) == ["cancelled", "cancelled", "completed"]
    assert select("log", "job_attempts") == ["Paid."] * 2


def test_the_success_of_a_superseded_job_does_not_override_its_cancellation():
    job = running_job(cancel_requested=True, meta={"former_key": "k"})

    succeed([job], overrides_cancellation=True)

    assert select("held_by, cancel_requested", "jobs_active") == [("key superseded", False)]


def test_a_celery_task_completes_but_only_what_needs_its_success_is_cancelled():
    job = running_job(cancel_requested=True, meta={"celery": {}})
    follower = rows.dependent_of(job)
    rows.dependent_of(job, "end")

    (ended,) = succeed([job])

    assert (ended.status, ended.cancelled_ids) == ("completed", [follower.id])
    assert select("cause_id", "jobs_completed", "status = 'cancelled'") == [job.id]
