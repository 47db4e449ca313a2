"""The small services: nothing to do, something to do, more than one batch."""

from __future__ import annotations

from datetime import timedelta
from functools import partial

import pytest
from django.db import connection as site

from django_pgjobs import JobContext, signals
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.definitions.schedules.slots import Defaults
from django_pgjobs.maintenance import quotas, statistics
from django_pgjobs.maintenance.children import ChildSweeper
from django_pgjobs.maintenance.cron.scheduler import Scheduler, SlotPruner
from django_pgjobs.maintenance.presence import PresenceKeeper
from django_pgjobs.maintenance.stager import Expirer, Stager
from django_pgjobs.maintenance.unblocking.breakers import BreakerKeeper
from django_pgjobs.maintenance.unblocking.gate_changes import GateWatcher
from django_pgjobs.maintenance.unblocking.gates import GateKeeper, GatePruner
from django_pgjobs.maintenance.unblocking.pauses import PauseKeeper
from django_pgjobs.maintenance.unblocking.steps import Resumer, WaitSweeper
from django_pgjobs.models import ActiveJob, CompletedJob, JobWorker
from django_pgjobs.outbox import publish
from django_pgjobs.schema.gate_names import PAUSE
from django_pgjobs.states import JobStatus
from django_pgjobs.store.schedules import skip_slots
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.producer.notifications import listen
from tests.store import rows

pytestmark = pytest.mark.quick

__all__ = ["listen"]


PAST = timedelta(seconds=-1)


def test_nothing_to_stage(connection):
    factories.scheduled_job()

    report = Stager().run_once(connection, batch_size=10)

    assert (report.notes, report.is_full) == (None, False)


def test_due_jobs_are_staged_whatever_they_waited_for(connection):
    factories.scheduled_job(due_in=PAST)
    factories.failed_job(due_in=PAST)
    factories.waiting_job(JobStatus.RETRYABLE, due_in=PAST)

    report = Stager().run_once(connection, batch_size=10)

    assert report.notes == {"staged": 3}
    assert set(ActiveJob.objects.values_list("status", flat=True)) == {"pending"}


def test_more_than_one_batch_is_staged(connection):
    for _ in range(3):
        factories.scheduled_job(due_in=PAST)

    reports = [Stager().run_once(connection, batch_size=2) for _ in range(2)]

    assert [report.is_full for report in reports] == [True, False]
    assert ActiveJob.objects.pending().count() == 3


def test_nothing_to_expire(connection):
    factories.pending_job(expires_at=factories.server_now() + timedelta(hours=1))
    factories.running_job(expires_at=factories.server_now() + PAST)

    report = Expirer().run_once(connection, batch_size=10)

    assert report.touched == []


def test_expired_jobs_are_cancelled_with_the_reason(connection):
    job = factories.pending_job(expires_at=factories.server_now() + PAST)

    report = Expirer().run_once(connection, batch_size=10)

    assert report.touched == [job.id]
    expired = CompletedJob.objects.get(pk=job.id)
    assert expired.status == JobStatus.CANCELLED
    assert "expired" in expired.error_message.lower()


def test_an_event_past_its_maximum_age_is_dead(connection, settings):
    target = {"BACKEND": "tests.outbox.targets.Shelf", "MAX_EVENT_AGE": 60}
    settings.PGJOBS = {"OUTBOX": {"customers": target}}
    event = publish("placed", {}, to="customers")
    ActiveJob.objects.update(expires_at=factories.server_now() + PAST)

    report = Expirer().run_once(connection, batch_size=1)

    assert (event.status, report.touched, report.is_full) == ("dead", [event.id], True)


def test_more_than_one_batch_expires(connection):
    factories.pending_jobs(3, expires_at=factories.server_now() + PAST)

    reports = [Expirer().run_once(connection, batch_size=2) for _ in range(2)]

    assert [len(report.touched) for report in reports] == [2, 1]
    assert [report.is_full for report in reports] == [True, False]


def test_workers_that_are_unresponsive_for_two_leases_are_removed(connection):
    now = factories.server_now()
    for name, silence in [("alive", 1), ("lost", 11)]:
        JobWorker.objects.create(
            worker_id=name,
            hostname="host",
            pid=1,
            queues=["default"],
            concurrency=1,
            started_at=now,
            heartbeat_at=now - timedelta(minutes=silence),
        )
    keeper = PresenceKeeper(lease=timedelta(minutes=5))

    report = keeper.run_once(connection, batch_size=10)

    assert report.touched == ["lost"]
    assert list(JobWorker.objects.values_list("worker_id", flat=True)) == ["alive"]


def test_more_than_one_batch_of_a_replaced_workflows_children_is_cancelled(
    connection, declare, monkeypatch
):
    monkeypatch.setattr("django_pgjobs.maintenance.children._CHECKS_AT_ONCE", 1)

    @declare(unique_by=[])
    def workflow(context: JobContext) -> None:
        context.step("spawn", lambda: [noop.using(delay="1d").enqueue().id for _ in range(3)])
        context.sleep("rest", "1d")

    workflow.enqueue()
    run_jobs()
    workflow.using(replace=True).enqueue()

    reports = [ChildSweeper().run_once(connection, batch_size=2) for _ in range(2)]

    assert [(len(report.touched), report.is_full) for report in reports] == [(2, True), (1, False)]


def test_more_than_one_batch_of_messages_is_checked(connection):
    for _ in range(3):
        noop.enqueue().send("approval")

    reports = [Resumer().run_once(connection, batch_size=2) for _ in range(2)]

    assert [report.is_full for report in reports] == [True, False]


def test_a_worker_stays_listed_during_its_second_lease(connection):
    factories.JobWorkerFactory(heartbeat_at=factories.server_now() - 1.5 * rows.HOUR)

    assert PresenceKeeper(lease=rows.HOUR).run_once(connection, batch_size=10).touched == []


def test_resumed_jobs_are_unblocked_in_batches_and_wake_a_worker(connection, listen):
    notified = listen("a")
    for _ in range(3):
        rows.blocked_job(f"{PAUSE}tests.noop")

    reports = [PauseKeeper().run_once(connection, batch_size=2) for _ in range(2)]

    assert [report.is_full for report in reports] == [True, False]
    assert "channel_a" in notified()


def test_a_workflow_that_has_missed_its_message_wakes_a_worker(connection, listen):
    notified = listen("a")
    job = factories.waiting_job(JobStatus.RETRYABLE, due_in=rows.HOUR, claims=1)
    rows.add_step(job.id)
    rows.add_message(job.id)

    assert Resumer().run_once(connection, batch_size=10).notes == {"resumed": 1}
    assert notified() == ["channel_a"]


def test_the_permit_of_a_job_that_is_gone_is_pruned(connection):
    rows.insert("job_seats", gate="limit bank", fence_token=1, job_id=rows.OTHER, cost=1)

    assert GatePruner().run_once(connection, batch_size=1).is_full
    assert rows.select("gate", "job_seats") == []


def test_a_full_batch_of_old_schedule_runs_asks_for_another(connection):
    skip_slots(connection, [(factories.CronScheduleFactory().id, rows.PAST)], now=rows.PAST)
    pruner = SlotPruner(retention=rows.HOUR)

    assert [pruner.run_once(connection, batch_size=1).is_full for _ in range(2)] == [True, False]


def add_dependent(**fields):
    parent = factories.completed_job()
    rows.add_dependency(rows.blocked_job(f"job {parent.id}", **fields).id, parent.id)
    rows.insert("pgjobs_gate_changes", gate=f"job {parent.id}")


def add_workflow(**fields):
    job = factories.waiting_job(JobStatus.RETRYABLE, due_in=rows.HOUR, claims=1, **fields)
    rows.add_step(job.id, kind="job", awaited_id=factories.completed_job().id, is_watched=True)


@pytest.mark.parametrize(
    ("service", "add"),
    [
        (Stager, partial(factories.scheduled_job, due_in=PAST)),
        (PauseKeeper, partial(rows.blocked_job, f"{PAUSE}tests.noop")),
        (BreakerKeeper, partial(rows.blocked_job, "breaker bank")),
        (GateKeeper, add_dependent),
        (GateWatcher, add_dependent),
        (WaitSweeper, add_workflow),
        (
            partial(Scheduler, registry=Registry(), defaults=Defaults(queue="a", max_attempts=3)),
            partial(factories.CronScheduleFactory, active_since=rows.PAST),
        ),
    ],
)
def test_a_worker_is_woken_for_each_job_unless_listen_is_off(connection, listen, service, add):
    listen("a1", "a2", queue="a")
    notified = listen("b", queue="b")
    add(queue_name="a")
    service(listen=False).run_once(connection, batch_size=10)
    assert notified() == []

    for queue in "aab":
        add(queue_name=queue)
    service(listen=True).run_once(connection, batch_size=10)

    assert sorted(notified()) == ["channel_a1", "channel_a2", "channel_b"]


def test_expired_jobs_and_retries_are_announced_together(db, on_signal):
    heard = []
    on_signal(signals.jobs_cancelled, lambda job_ids, reason, **_: heard.append((job_ids, reason)))
    on_signal(signals.jobs_cancelled, lambda **_: 1 / 0)
    job = factories.pending_job(expires_at=rows.PAST)
    retry = factories.failed_job(
        expires_at=rows.PAST, started_at=rows.PAST, meta={"expiring_claim": 1}
    )

    for _ in range(2):
        Expirer().run_once(site, batch_size=10)

    assert heard == [([job.id, retry.id], "expired")]


def test_the_pauses_of_queues_and_job_names_end_in_one_step(db):
    factories.PausedQueueFactory(paused_until=rows.PAST)
    rows.insert("pgjobs_job_pauses", job_name="a", job_names=["a"], paused_until=rows.PAST)
    for _ in range(2):
        rows.blocked_job(f"{PAUSE}a")

    report = PauseKeeper().run_once(site, batch_size=10)

    assert (report.touched, report.notes) == (["default", "a"], {"unblocked": 2})


def test_a_queue_that_is_too_long_to_count_is_sampled_as_unknown(db, monkeypatch):
    monkeypatch.setattr(statistics, "_MAX_PENDING", 2)
    for queue in "abb":
        factories.pending_job(queue_name=queue)

    statistics.PendingSampler(unresponsive_after=rows.HOUR).run_once(site, batch_size=10)

    assert rows.select("queue_name, pending", "queue_minutes") == [("a", 1), ("b", None)]


@pytest.mark.parametrize(("duration", "pause"), [(1, 10), (9, 30)])
def test_a_slow_count_of_backlogs_postpones_the_next(
    db, monkeypatch, django_assert_num_queries, duration, pause
):
    counter = quotas.BacklogCounter()

    for second, queries in [(100, 1), (99 + pause, 0), (100 + pause, 1)]:
        monkeypatch.setattr(quotas, "monotonic", [second + duration, second].pop)
        with django_assert_num_queries(queries):
            counter.run_once(site, batch_size=10)
