"""A retry that a task has asked for outlasts whatever ends its attempt."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.db import transaction

from django_pgjobs import operations
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.states import Outcome
from django_pgjobs.store.celery.tasks import save_retry, withdraw_retry
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.store import calls

from . import tasks

HOUR = timedelta(hours=1)
RETRY = {"retries": 1}


def start(connection):
    (job,) = calls.claim_jobs(connection).jobs
    return job


def save(connection, job):
    return save_retry(connection, job.id, job.fence_token, json.dumps(RETRY), HOUR)


def lose_worker(connection):
    connection.execute("UPDATE jobs_active SET lease_expires = now() WHERE status = 'running'")
    calls.reap(connection)


@pytest.fixture
def job(connection):
    """Return a job whose only attempt has started."""
    factories.pending_job(max_attempts=1, meta={"celery": "a-task"})
    return start(connection)


@pytest.fixture(params=[Outcome.LOST, Outcome.TIMEOUT, Outcome.RELEASED, "reaped"])
def cut_short(request, connection):
    if request.param == "reaped":
        return lambda job: lose_worker(connection)
    return lambda job: calls.end(connection, job, request.param, may_retry=False)


def test_a_saved_retry_outlasts_only_its_own_attempt(connection, job, cut_short):
    earliest = factories.server_now() + HOUR
    save(connection, job)

    cut_short(job)

    waiting = ActiveJob.objects.get()
    assert (waiting.status, waiting.attempt, waiting.payload) == ("retryable", 0, RETRY)
    assert earliest <= waiting.scheduled_at <= factories.server_now() + HOUR

    operations.reschedule([job.id], delay=timedelta(0))
    cut_short(start(connection))

    assert CompletedJob.objects.get().status == "dead"


def test_a_cancellation_ends_the_retry_too(connection, job):
    save(connection, job)
    operations.cancel([job.id])

    lose_worker(connection)

    assert CompletedJob.objects.get().status == "cancelled"


def test_a_withdrawn_retry_leaves_the_job_as_it_was(connection, job):
    assert withdraw_retry(connection, job.id, job.fence_token, save(connection, job))

    lose_worker(connection)

    dead = CompletedJob.objects.get()
    assert (dead.status, dead.payload) == ("dead", json.loads(job.payload))


def test_a_lost_attempt_neither_saves_nor_withdraws(connection, job):
    replaced = save(connection, job)
    lose_worker(connection)

    assert save(connection, job) is None
    assert not withdraw_retry(connection, job.id, job.fence_token, replaced)


def test_saving_does_not_wait_for_the_tasks_own_lock(connection, job):
    with transaction.atomic():
        ActiveJob.objects.select_for_update().get()

        assert save(connection, job) is None


@pytest.mark.parametrize("acks_late", [False, True])
def test_a_task_that_goes_on_and_fails_has_one_retry(tables, monkeypatch, acks_late):
    def run(failures):
        tasks.flaky.retry(countdown=3600, throw=False)
        tasks.note("celery_retry" in ActiveJob.objects.get().meta)
        raise KeyError

    first = tasks.flaky.delay(1)
    monkeypatch.setattr(tasks.flaky, "run", run)
    monkeypatch.setattr(tasks.flaky, "acks_late", acks_late)

    run_jobs(raise_errors=False)

    # With acks_late, a crash would repeat the run itself.
    assert tasks.events == [(not acks_late,)]
    assert ActiveJob.objects.get().meta["celery"] == first.id
    assert CompletedJob.objects.get().status == "dead"


@pytest.mark.parametrize(("task", "waiting"), [(tasks.flaky.s(1), 1), (tasks.fail.s(), 0)])
def test_a_backend_that_is_down_fails_only_a_task_without_a_retry(
    app, db, monkeypatch, task, waiting
):
    def refuse(*args, **kwargs):
        raise ConnectionError

    task.delay()
    monkeypatch.setattr(task.type, "on_retry", refuse)
    monkeypatch.setattr(task.type, "on_failure", refuse)
    monkeypatch.setattr(app.backend, "mark_as_failure", refuse)

    run_jobs(raise_errors=False)

    assert ActiveJob.objects.filter(job_name=task.name).count() == waiting
