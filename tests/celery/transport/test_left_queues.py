"""pgjobs_worker only serves Celery's queues if they are listed."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.worker.options import WorkerOptions
from django_pgjobs.worker.worker import Worker
from tests import factories

from . import tasks

pytestmark = pytest.mark.usefixtures("connection", "app")


def queues_left_by_worker(queues=None):
    options = WorkerOptions(
        queues=queues,
        is_strict=False,
        concurrency=1,
        async_concurrency=1,
        process_concurrency=1,
        settings=get_settings(),
        until_empty=True,
    )
    Worker(options, registry).run()
    return set(ActiveJob.objects.filter(claims=0).values_list("queue_name", flat=True))


@pytest.mark.slow
def test_tasks_are_left_in_any_queue_and_jobs_are_not(declare):
    @declare
    def plain(): ...

    tasks.add.delay(1, 2)
    tasks.add.apply_async((1, 2), queue="serial")
    for queue in ("default", "undeclared", "pgjobs.celery"):
        plain.using(queue=queue).enqueue()

    assert queues_left_by_worker() == {"celery", "serial"}


@pytest.mark.slow
def test_a_queue_that_is_listed_is_served():
    factories.pending_job(queue_name="celery")

    assert queues_left_by_worker({"celery": 1}) == set()


@pytest.mark.slow
def test_a_queue_that_a_job_shares_is_served_with_a_warning(declare, caplog):
    @declare(queue="celery")
    def plain(): ...

    plain.enqueue()

    assert queues_left_by_worker() == set()
    assert "queue=celery" in caplog.text


def test_health_names_the_worker_that_is_missing(connection):
    factories.JobWorkerFactory(queues=["default"])
    past = factories.server_now() - timedelta(hours=1)
    factories.ActiveJobFactory(queue_name="celery", scheduled_at=past)

    problems = read_health_data(connection, get_settings()).causes

    assert any("celery worker -Q celery" in one.detail for one in problems)


def test_without_any_worker_the_advice_is_celerys(connection):
    tasks.add.delay(1, 2)
    ActiveJob.objects.update(scheduled_at=factories.server_now() - timedelta(hours=1))

    problems = read_health_data(connection, get_settings()).causes

    assert any("celery worker" in problem.detail for problem in problems)
    assert "celery worker -Q celery" in str(diagnose(ActiveJob.objects.get().id))
    assert "celery worker" not in str(diagnose(factories.pending_job().id))
