"""A worker that keeps up sends one claim for each job, and still sleeps through none."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.models import JobWorker
from django_pgjobs.states import Outcome
from django_pgjobs.store import execute
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.store.finish.finishing import UnsuccessfulEnding
from django_pgjobs.store.sql import statement
from tests import factories
from tests.store.calls import claim_jobs_of_tenant
from tests.worker.claims import configure
from tests.worker.options import worker_options
from tests.worker.stepped import stepped_worker
from tests.worker.turns import registry_of

__all__ = ["stepped_worker"]

CLAIM, POLL = "claim_jobs_of_tenant", "poll_queues"


@pytest.fixture
def new_worker(stepped_worker, monkeypatch):
    """Return a function that makes a worker which has served each queue, and has just polled."""

    def new_worker(queues=("default", "mail"), *, listen=True, registry=None, concurrency=50):
        options = worker_options(
            queues=dict.fromkeys(queues, 1),
            concurrency=concurrency,
            settings=replace(get_settings(), poll_interval=timedelta(seconds=1), listen=listen),
        )
        worker = stepped_worker(options, registry or registry_of())
        monkeypatch.setattr(Session, "round_trip", 0.0)
        worker.database_worker.heartbeat.beat()
        for queue in queues:
            factories.pending_job(queue_name=queue)
        worker.run(0.1)
        worker.clock.now += 1.9
        worker.run(0)
        return worker

    return new_worker


@pytest.mark.parametrize("queues", ["abc", "a", "abcdefg"])
def test_a_job_takes_one_statement_whatever_its_queue_and_tenant(new_worker, queues):
    worker = new_worker(queues)

    for tenant, queue in enumerate(queues[-1] * 3 + queues):
        job = worker.notify(queue, tenant_id=tenant)

        assert worker.run() == [CLAIM]
        assert worker.has(job)


def test_a_worker_that_cannot_listen_claims_only_what_its_polls_find(new_worker):
    worker = new_worker(listen=False)
    job = factories.pending_job(queue_name="mail")

    assert worker.run(0.5) == [POLL, CLAIM, POLL, POLL]
    assert worker.has(job)


def test_one_wake_up_serves_every_notified_queue(new_worker):
    worker = new_worker("abc")
    jobs = [worker.notify("b"), worker.notify("c")]

    assert worker.run() == [CLAIM, CLAIM]
    assert all(map(worker.has, jobs))


def test_a_slot_that_becomes_free_during_a_claim_is_filled(new_worker, monkeypatch):
    async def fetch(): ...

    def finish_before_staging(name):
        if name == "claim/stage_jobs" and worker.has(first):
            worker.database_worker.in_flight.remove(worker.database_worker.in_flight.all())
        return statement(name)

    registry = registry_of()
    registry.add(JobDefinition(name="fetch", function=fetch, queue="async"))
    # Such a worker makes no claim by name, which would find the job too.
    worker = new_worker(["default", "async"], registry=registry, concurrency=1)
    for _ in range(3):
        worker.database_worker.in_flight.remove(worker.database_worker.in_flight.all())
        worker.run(1)
    first, second = worker.notify(), worker.notify()
    worker.database_worker.claimer.take_step()
    assert worker.has(first)

    monkeypatch.setattr(execute, "statement", finish_before_staging)
    worker.run()

    assert worker.has(second)


def test_a_job_that_was_locked_for_a_moment_does_not_wait_for_the_poll(new_worker, connection):
    worker = new_worker(["default"])
    locked, _ = worker.notify(), worker.notify()
    with connection.transaction():
        connection.execute("SELECT FROM jobs_active WHERE id = %s FOR UPDATE", [locked.id])
        worker.run(0)

    worker.run()

    assert worker.has(locked)


def test_a_claim_sets_the_timer_for_a_delayed_job(new_worker):
    worker = new_worker()
    due = factories.scheduled_job(due_in=timedelta(0))
    worker.notify()

    worker.run()

    assert worker.has(due)


def test_a_quick_retry_does_not_wait_for_the_poll(new_worker):
    worker = new_worker()
    attempt = worker.database_worker.in_flight.all()[0]
    attempt.outcome = UnsuccessfulEnding(
        id=attempt.job.id,
        fence_token=attempt.job.fence_token,
        outcome=Outcome.SNOOZED,
        delay=timedelta(0),
    )
    worker.database_worker.finisher.submit(attempt, attempt.outcome)
    worker.database_worker.finisher.take_step()
    assert not worker.has(attempt.job)

    worker.run()

    assert worker.has(attempt.job)


def test_a_wake_up_does_not_postpone_the_poll(new_worker):
    worker = new_worker()
    unannounced = factories.pending_job(queue_name="mail")
    worker.run(0.9)
    worker.notify()

    worker.run(0.11)

    assert worker.has(unannounced)


def test_a_listener_that_reconnects_has_all_queues_checked(new_worker):
    worker = new_worker()
    missed = factories.pending_job(queue_name="mail")
    worker.database_worker.claimer.note_notified("")
    worker.notify()

    worker.run()

    assert worker.has(missed)


@pytest.mark.parametrize(("listen", "seconds"), [(False, 0.1), (True, 1.1)])
def test_back_to_back_handoffs_do_not_hide_another_queue(new_worker, listen, seconds):
    worker = new_worker(listen=listen)
    unannounced = factories.pending_job(queue_name="mail")
    worker.clock.now += seconds

    for _ in range(4):
        factories.pending_job()
        worker.database_worker.claimer.prefer("default")
        worker.database_worker.claimer.take_step()

    assert worker.has(unannounced)


def test_a_different_sole_tenant_is_served_up_to_its_own_cap(connection):
    configure(connection, 2, cap=1)
    for _ in range(2):
        factories.pending_job(tenant_id=2)

    claim = claim_jobs_of_tenant(connection, tenant_id=1)

    assert [job.is_capped for job in claim.jobs] == [True]
    assert (claim.sole_tenant, claim.is_drained) == (2, False)


def test_a_claim_that_stops_at_another_epoch_has_not_drained_the_queue(connection):
    connection.execute("SELECT setval('jobs_epoch', 2)")
    for epoch, priority in [(1, 3), (2, 2), (1, 1)]:
        factories.pending_job(tenant_id=1, epoch=epoch, priority=priority)

    claims = [claim_jobs_of_tenant(connection, tenant_id=1) for _ in range(2)]

    assert [(len(claim.jobs), claim.is_drained) for claim in claims] == [(2, False), (1, True)]


def test_a_worker_is_marked_idle_again_after_a_server_crash_and_until_it_stops(new_worker):
    worker = new_worker(["default"])
    JobWorker.objects.all().delete()
    worker.database_worker.claimer._after_error()
    worker.database_worker.claimer.take_step()
    worker.database_worker.heartbeat.beat()

    worker.database_worker.claimer.take_step()
    assert JobWorker.objects.get(idle_since__isnull=False).idle_queues == ["default"]

    worker.database_worker.claimer._before_end()
    assert JobWorker.objects.get(idle_since=None).idle_queues == []
