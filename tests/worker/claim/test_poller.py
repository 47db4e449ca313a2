"""An idle claimer learns whether there is work, in which queues, and how long it may sleep."""

from __future__ import annotations

from datetime import timedelta
from math import inf
from types import SimpleNamespace

import pytest

from django_pgjobs.celery.running.queues import CeleryQueues
from django_pgjobs.states import JobStatus
from django_pgjobs.worker.claim import queue_order
from django_pgjobs.worker.claim.poller import Poller
from django_pgjobs.worker.claim.queue_order import FORGET_AFTER, KEPT_QUEUES, QueueOrder
from tests import factories
from tests.worker.claims import claimer, fill


@pytest.fixture
def poller(connection):
    context = SimpleNamespace(
        session=SimpleNamespace(connection=connection),
        order=QueueOrder({"default": 1}),
        stretch_for_latency=lambda seconds: seconds,
    )
    return Poller(context=context, discovers_queues=False)


def test_an_idle_worker_sleeps_no_longer_than_until_a_job_is_due(connection, poller):
    fill(connection, 1, 1)
    connection.execute(
        "UPDATE jobs_active SET status = 'scheduled', scheduled_at = now() + interval '1 hour'"
    )

    assert not poller.stage(None)

    assert 3_500 < poller.due_in() <= 3_600


def test_without_a_waiting_job_nothing_limits_the_sleep(poller):
    assert not poller.stage(None)

    assert poller.due_in() == inf


def test_a_poll_finds_only_jobs_that_the_worker_could_claim(poller):
    factories.pending_job(queue_name="other")
    assert not poller.poll()
    factories.pending_job()
    assert poller.poll()
    factories.PausedQueueFactory()
    assert not poller.poll()


def test_a_poll_finds_due_jobs_and_sets_the_timer_for_later_ones(poller):
    factories.scheduled_job()
    assert not poller.poll()
    assert 3_500 < poller.due_in() <= 3_600
    factories.failed_job(due_in=timedelta(0))
    assert poller.poll()


def test_other_queues_do_not_hide_a_job_from_a_poll(poller):
    for name in [*range(25), "default"]:
        factories.pending_job(queue_name=name)

    assert poller.poll()


def test_unused_queues_are_forgotten_and_discovered_again(connection, poller, monkeypatch):
    now = 0.0
    monkeypatch.setattr(queue_order, "monotonic", lambda: now)
    walker, names = claimer(), [f"q{number:02}" for number in range(KEPT_QUEUES + 10)]
    order = poller.context.order = walker.order
    running = SimpleNamespace(job=SimpleNamespace(queue_name="q00"))
    poller.context.in_flight = SimpleNamespace(all=lambda: [running])
    poller.discovers_queues = True
    order.add(names)
    for name in names:
        factories.pending_job(queue_name=name)
        assert walker.claim(connection, 1)
    poller.poll()
    assert order.names == ["default", *names]

    now += FORGET_AFTER
    order.charge("q01", 1)
    poller.poll()
    assert order.names == ["default", "q00", "q01", *names[11:]]

    for name in ("q05", "new"):
        job = factories.pending_job(queue_name=name)
        assert poller.poll()
        assert [one.id for one in walker.claim(connection, 1)] == [job.id]
    assert walker.walks.keys() <= order.served


def test_a_snoozed_job_limits_the_sleep(poller):
    factories.waiting_job(JobStatus.RETRYABLE, due_in=timedelta(hours=1))

    poller.stage(None)

    assert 0 < poller.due_in() <= 3_600


def test_paused_queues_and_those_of_other_workers_hold_no_work(poller):
    factories.pending_job(queue_name="other")
    factories.pending_job()
    assert (poller.list_pending(), poller.has_work_left()) == (["default"], True)

    factories.PausedQueueFactory()

    assert (poller.list_pending(), poller.has_work_left()) == ([], False)


def test_a_forced_search_discovers_every_queue_but_those_of_celery(poller):
    poller.discovers_queues, poller.discover_at = True, inf
    poller.excluded = CeleryQueues(frozenset({"celery"}))
    factories.pending_job(queue_name="celery")
    factories.pending_job(queue_name="routed", meta={"celery": {}})
    factories.pending_job(queue_name="new")

    assert not poller.discover_if_due(force=False)
    assert poller.discover_if_due(force=True)
    assert poller.context.order.names == ["default", "new"]
