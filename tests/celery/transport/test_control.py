"""Celery's remote control, answered from the tables."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgjobs import job
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, JobWorker
from django_pgjobs.models.celery import CeleryBusMessage

from . import tasks

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def _workers():
    for name, host, hours in (("a1", "a", 0), ("a2", "a", 0), ("b1", "b", 0), ("c1", "c", 1)):
        seen = timezone.now() - timedelta(hours=hours)
        JobWorker.objects.create(
            worker_id=name,
            hostname=host,
            pid=1,
            queues=["celery"],
            concurrency=2,
            started_at=seen,
            heartbeat_at=seen,
        )


def test_each_host_with_a_responsive_worker_answers_a_ping(app):
    assert app.control.ping() == [{"celery@a": {"ok": "pong"}}, {"celery@b": {"ok": "pong"}}]
    assert list(app.control.inspect(["celery@b"]).ping()) == ["celery@b"]
    assert list(app.control.inspect(pattern="*@a", matcher="glob").ping()) == ["celery@a"]
    assert app.control.inspect(["celery@c"]).ping() is None


def test_a_waiting_task_is_listed_once(app):
    result = tasks.add.apply_async((1, 2), countdown=60)
    inspect = app.control.inspect()

    scheduled, found = inspect.scheduled(), inspect.query_task(result.id)

    assert [one["request"]["args"] for one in scheduled["celery@a"]] == [[1, 2]]
    assert found["celery@a"][result.id][1]["name"] == "shop.add"
    assert (scheduled["celery@b"], found["celery@b"]) == ([], {})


def test_the_other_questions(app):
    app.control.revoke("order-1")
    app.control.revoke_by_stamped_headers({"batch": 1})
    inspect = app.control.inspect(["celery@a"])

    assert inspect.revoked() == {"celery@a": ["order-1"]}
    assert "shop.add" in inspect.registered()["celery@a"]
    assert inspect.stats()["celery@a"]["pool"]["max-concurrency"] == 4
    assert inspect.active_queues()["celery@a"][0]["name"] == "celery"
    assert inspect.reserved() == inspect.active() == {"celery@a": []}


def test_other_commands_are_refused(app):
    with pytest.raises(OperationError, match="pool_grow"):
        app.control.pool_grow()


def test_purge_cancels_only_the_tasks_that_are_ready(app):
    tasks.add.delay(1, 2)
    tasks.total.apply_async([[]], countdown=60)
    job(name="own", queue="celery")(tasks.note_signal).enqueue(name="")
    with app.connection() as broker:
        assert broker.default_channel.queue_declare("celery", passive=True).message_count == 2

    assert app.control.purge() == 1

    left = ActiveJob.objects.filter(queue_name="celery").values_list("job_name", flat=True)
    assert sorted(left) == ["own", "shop.total"]


def test_commands_follow_the_task_serializer(app, monkeypatch):
    monkeypatch.setattr(app.control.mailbox, "serializer", "pickle")
    monkeypatch.setattr(app.control.mailbox, "accept", ["pickle"])

    assert app.control.ping(["celery@a"]) == [{"celery@a": {"ok": "pong"}}]


@pytest.mark.parametrize("collection", [set, tuple, list])
def test_commands_take_any_collection(app, monkeypatch, collection):
    monkeypatch.setattr(app.control.mailbox, "serializer", "pickle")
    monkeypatch.setattr(app.control.mailbox, "accept", ["pickle"])
    by_id, spared = tasks.add.delay(1, 2), tasks.add.delay(3, 4)
    stamped = tasks.add.s(5, 6)
    stamped.stamp(batch="march")
    stamped.delay()

    app.control.revoke(collection([by_id.id]))
    app.control.revoke_by_stamped_headers({"batch": collection(["march"])})

    assert ActiveJob.objects.get(job_name="shop.add").meta["celery"] == spared.id
    found = app.control.inspect().query_task(spared.id, by_id.id)
    assert list(found["celery@a"]) == [spared.id]


def test_without_any_worker_a_command_has_no_replies(app):
    JobWorker.objects.all().delete()

    assert app.control.pool_grow(reply=True) == []


def test_without_a_celery_worker_nothing_is_broadcast(app):
    app.control.revoke("order-1", reply=True)
    # In a test run, not even for beat.
    app.control.ping()

    assert not CeleryBusMessage.objects.exists()
