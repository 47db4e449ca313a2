"""The queues that a worker leaves to ``celery worker``."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.celery.running.queues import CeleryQueues, find_celery_queues
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.integrations import with_worker_stages
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.states import SETTLE_QUEUE
from django_pgjobs.worker.worker import Worker
from tests.factories import pending_job
from tests.worker.options import worker_options


class Task(JobDefinition):
    is_foreign = True


@pytest.fixture
def registry():
    def noop(): ...

    @with_worker_stages("django_pgjobs.celery.running.queues.CeleryStages")
    def task(): ...

    registry = Registry()
    registry.add(JobDefinition(name="job", function=noop))
    for queue in ("celery", "default", SETTLE_QUEUE):
        registry.add(Task(name=f"task.{queue}", function=task, queue=queue))
    return registry


def test_only_a_queue_with_nothing_but_tasks_is_left(registry, caplog):
    (database_worker,) = Worker(worker_options(), registry)._database_workers

    assert database_worker.order.served == {"default", SETTLE_QUEUE}
    assert database_worker.claimer.poller.excluded.declared == {"celery"}
    assert "queue=default" in caplog.text


def test_a_worker_can_be_told_to_run_the_tasks(registry):
    assert find_celery_queues(worker_options(queues={"celery": 1}), registry) is None


def test_an_undeclared_queue_is_left_for_a_while_after_its_last_task(db, monkeypatch):
    now, left = 0, CeleryQueues(frozenset())
    monkeypatch.setattr("django_pgjobs.celery.running.queues.monotonic", lambda: now)
    pending_job(queue_name="routed", meta={"celery": {}})
    assert left.drop_excluded(connection, ["routed", "empty"]) == []

    ActiveJob.objects.update(meta=None)
    pending_job(queue_name="empty")
    for _ in range(2):
        assert left.drop_excluded(connection, ["routed", "empty"]) == ["empty"]

    now += 60
    assert left.drop_excluded(connection, ["routed"]) == ["routed"]


def test_excluding_a_queue_still_leaves_celerys_queues(db, registry):
    pending_job(queue_name="routed", meta={"celery": {}})
    for queue in ("video", "new"):
        pending_job(queue_name=queue)

    (database_worker,) = Worker(
        worker_options(excluded_queues=["video"]), registry
    )._database_workers

    assert database_worker.order.served == {"default", SETTLE_QUEUE}
    assert database_worker.claimer.poller.excluded.drop_excluded(
        connection, ["routed", "video", "new"]
    ) == ["new"]
