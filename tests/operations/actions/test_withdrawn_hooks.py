"""A redrive cancels a failure hook that isn't under way."""

from __future__ import annotations

import pytest

from django_pgjobs import JobContext, operations
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.states import SETTLE
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop
from tests.producer.attempts import running

pytestmark = pytest.mark.usefixtures("tables")


@pytest.fixture
def done():
    return []


@pytest.fixture
def charge(declare, done):
    @declare(name="hook", backoff=60)
    def mark_unpaid(context: JobContext, *, fails: bool = False, has_steps: bool = False):
        if has_steps:
            context.step("release", lambda: None)
        if fails and not done:
            done.append("began")
            raise ConnectionError
        done.append("unpaid")

    @declare(name="charge", unique_by=[], on_failure=mark_unpaid)
    def charge(*, fails: bool = False, has_steps: bool = False):
        done.append("paid")

    # A worker stores the hooks when it starts.
    run_jobs()
    return charge


def cancelled(request, **arguments):
    job = request.enqueue(**arguments)
    job.cancel()
    assert ActiveJob.objects.get().job_name == "hook"
    return job


def test_the_hook_does_not_undo_the_redriven_job(charge, done):
    operations.redrive(cancelled(charge))
    run_jobs()

    assert done == ["paid"]
    assert CompletedJob.objects.get(job_name="hook").end_reason == "unneeded"


def test_nor_does_that_of_a_dependent_that_comes_back(charge, done):
    parent = noop.enqueue()
    charge.using(after=parent).enqueue()
    parent.cancel()
    operations.pause("default")
    run_jobs()
    operations.resume("default")
    assert ActiveJob.objects.get().job_name == "hook"

    operations.redrive(parent)
    run_jobs()

    assert done == ["paid"]


def test_nor_does_one_that_awaits_a_retry(charge, done):
    job = cancelled(charge, fails=True)
    run_jobs(raise_errors=False)
    operations.redrive(job)
    operations.redrive(CompletedJob.objects.get(job_name="hook").pk)
    advance("1h")
    run_jobs()

    assert done == ["began", "paid"]


def test_a_later_redrive_of_the_hook_does_not_run_it(charge, done):
    operations.redrive(cancelled(charge))
    hook = CompletedJob.objects.get(job_name="hook")

    operations.redrive(hook.pk)
    run_jobs()

    assert done == ["paid"]
    assert operations.redrive(hook.pk).skipped == [hook.pk]


def test_the_next_failure_gets_its_own_hook(charge, done):
    job = cancelled(charge)
    operations.redrive(job)
    job.cancel()
    run_jobs()

    assert done == ["unpaid"]


def test_the_hook_stays_if_the_job_cannot_come_back(charge, done):
    job = cancelled(charge)
    charge.using(delay="1h").enqueue()

    assert operations.redrive(job).conflicting == [job.id]
    run_jobs()

    assert done == ["unpaid"]


def test_a_running_hook_finishes(charge, done):
    job = cancelled(charge)
    with running():
        operations.redrive(job)
        assert not ActiveJob.objects.get(job_name="hook").cancel_requested

    assert done == ["unpaid"]


def test_so_does_one_that_is_partway_through_its_steps(charge, done):
    job = cancelled(charge, fails=True, has_steps=True)
    run_jobs(raise_errors=False)
    operations.redrive(job)
    advance(60)
    run_jobs()

    assert sorted(done) == ["began", "paid", "unpaid"]


def test_a_hook_that_an_operator_has_redriven_runs(charge, done):
    job = cancelled(charge)
    hook_id = ActiveJob.objects.get().pk
    operations.cancel(hook_id)
    operations.redrive([job.id, hook_id])
    run_jobs()

    assert sorted(done) == ["paid", "unpaid"]


def test_the_hook_that_settles_a_celery_task_stays(charge):
    job = cancelled(charge)
    ActiveJob.objects.update(job_name=SETTLE)

    operations.redrive(job)

    assert ActiveJob.objects.filter(job_name=SETTLE).exists()
