"""Whatever makes a job claimable wakes a worker: each row of docs/internals/claiming.md.

The worker is a row that is marked idle, and a connection that listens. It never polls, so that
only a notification can reach it.
"""

from __future__ import annotations

from datetime import timedelta
from time import monotonic

import pytest
from django.db import transaction

from django_pgjobs import enqueue_many
from django_pgjobs.definitions.registry import registry
from django_pgjobs.definitions.schedules.slots import Defaults
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.maintenance.stager import Stager
from django_pgjobs.maintenance.unblocking.breakers import BreakerKeeper
from django_pgjobs.models import QueueConfig, TenantConfig
from django_pgjobs.operations import actions
from django_pgjobs.operations.actions import schedules
from django_pgjobs.operations.filters import UnsuccessfulFilter
from django_pgjobs.producer.inserting import MIN_JOBS_FOR_COPY
from django_pgjobs.producer.waking import awake
from django_pgjobs.states import JobStatus, Outcome
from tests import factories
from tests.app.jobs import noop
from tests.docs.blocks import DOCS, rows
from tests.producer.notifications import add_worker, notified
from tests.store import calls

PAST = timedelta(seconds=-1)
SERVICES = [
    Stager(),
    BreakerKeeper(),
    Scheduler(registry=registry, defaults=Defaults(queue="default", max_attempts=3)),
]


@pytest.fixture
def woken(connect):
    """Return a function that puts a worker to sleep, and then returns whether it was woken."""
    listener = connect()
    awake.forget()

    def woken() -> bool:
        if not listener.execute("SELECT worker_id FROM job_workers").fetchall():
            add_worker(listener, "a")
            listener.execute("LISTEN channel_a")
        return bool(notified(listener))

    yield woken
    awake.forget()


TRANSACTION, MAINTENANCE = {}, {}


def event(row, table):
    """Add a function that makes a job claimable to the tests of a row."""

    def add(act):
        table[act] = row
        return act

    return add


# Its own transaction wakes a worker.


@event("it was enqueued", TRANSACTION)
def enqueue(connection):
    noop.enqueue()


@event("it was enqueued", TRANSACTION)
def enqueue_in_savepoint(connection):
    with transaction.atomic():
        with transaction.atomic():
            noop.enqueue()
        with transaction.atomic():
            noop.enqueue()
            transaction.set_rollback(True)


@event("it was enqueued", TRANSACTION)
def enqueue_some(connection):
    enqueue_many([noop.prepare()] * 2)


@event("it was enqueued", TRANSACTION)
def enqueue_by_copy(connection):
    enqueue_many([noop.prepare()] * MIN_JOBS_FOR_COPY)


@event("its queue was resumed", TRANSACTION)
def resume(connection):
    actions.pause(None, "default")
    factories.pending_job()
    actions.resume(None, "default")


@event("it was redriven (retried manually)", TRANSACTION)
def redrive(connection):
    actions.redrive(None, [factories.dead_job().id])


@event("it was redriven (retried manually)", TRANSACTION)
def redrive_matching(connection):
    factories.dead_job()
    actions.redrive_matching(None, UnsuccessfulFilter(all=True))


@event("its schedule was run manually", TRANSACTION)
def run_schedule(connection):
    schedules.run_schedule(None, factories.CronScheduleFactory().pk)


# Maintenance wakes a worker.


@event("its transaction was still open when the last worker went idle", MAINTENANCE)
def enqueue_while_workers_are_awake(connection):
    awake.note("default", "default", since=monotonic())
    noop.enqueue()


@event("it was inserted with SQL", MAINTENANCE)
def insert(connection):
    factories.pending_job()


@event("its queue is one that no job declares", MAINTENANCE)
def enqueue_elsewhere(connection):
    noop.using(queue="unheard-of").enqueue()


@event("its delay or backoff is over", MAINTENANCE)
def let_delay_pass(connection):
    factories.scheduled_job(due_in=PAST)


@event("its delay or backoff is over", MAINTENANCE)
def let_backoff_pass(connection):
    factories.failed_job(due_in=PAST)


@event("its tenant's cap was raised or removed", MAINTENANCE)
def raise_cap(connection):
    config = factories.TenantConfigFactory(max_concurrent_jobs=0)
    factories.pending_job(tenant_id=config.pk)
    TenantConfig.objects.update(max_concurrent_jobs=1)


@event("its queue was resumed with SQL", MAINTENANCE)
def resume_with_sql(connection):
    factories.PausedQueueFactory()
    factories.pending_job()
    QueueConfig.objects.update(paused=False, paused_at=None)


@event("its circuit breaker closed, or lets it through as a probe", MAINTENANCE)
def close_breaker(connection):
    factories.BreakerFactory()
    factories.ActiveJobFactory(status=JobStatus.BLOCKED, held_by="breaker bank")


@event("its schedule fired", MAINTENANCE)
def let_slot_come(connection):
    factories.CronScheduleFactory(active_since=factories.server_now() - timedelta(minutes=2))


@event("its worker died or lost its lease", MAINTENANCE)
def lose_worker(connection):
    factories.running_job(lease_expired_by=timedelta(seconds=1))
    assert len(calls.reap(connection)) == 1


@event("its worker requeued it", MAINTENANCE)
def give_back(connection):
    calls.end(connection, factories.running_job(), Outcome.RELEASED, delay=timedelta(0))


#: It takes real workers to test these: tests/acceptance/test_waking_process.py.
WORKERS = {
    "the worker that was woken for it is full",
    "an attempt ended while its tenant was at its cap",
    "an attempt ended and freed its limit, group or dependency",
}


@pytest.mark.parametrize("act", TRANSACTION, ids=lambda act: act.__name__)
def test_the_transaction_wakes_a_worker(woken, connection, act):
    assert not woken()

    act(connection)

    assert woken()


@pytest.mark.parametrize("act", MAINTENANCE, ids=lambda act: act.__name__)
def test_maintenance_wakes_a_worker(woken, connection, act):
    assert not woken()
    act(connection)
    assert not woken()

    for service in SERVICES:
        service.run_once(connection, batch_size=10)

    assert woken()


def test_each_row_of_the_page_has_a_test():
    page = (DOCS / "internals" / "claiming.md").read_text(encoding="utf-8")
    (_, table) = page.split("### Wake-up latency by event")

    assert set(rows(table)) - {"A job became claimable because"} == {
        *TRANSACTION.values(),
        *MAINTENANCE.values(),
        *WORKERS,
    }


def test_nobody_is_woken_for_a_queue_that_is_paused(woken, connection):
    factories.PausedQueueFactory()
    factories.pending_job()
    assert not woken()

    Stager().run_once(connection, batch_size=10)

    assert not woken()


def test_nobody_is_woken_when_nothing_is_pending(woken, connection):
    factories.scheduled_job()
    factories.running_job()
    assert not woken()

    Stager().run_once(connection, batch_size=10)

    assert not woken()


def test_a_note_from_a_frozen_clock_does_not_suppress_wake_ups():
    awake.note("default", "default", since=monotonic() + 10**9)

    assert not awake.are_awake("default", "default")
