"""The small services: nothing to do, something to do, more than one batch."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs import JobContext
from django_pgjobs.maintenance.children import ChildSweeper
from django_pgjobs.maintenance.cron.scheduler import SlotPruner
from django_pgjobs.maintenance.presence import PresenceKeeper
from django_pgjobs.maintenance.stager import Expirer, Stager
from django_pgjobs.maintenance.unblocking.gates import GatePruner
from django_pgjobs.maintenance.unblocking.pauses import PauseKeeper
from django_pgjobs.maintenance.unblocking.steps import Resumer
from django_pgjobs.models import ActiveJob, CompletedJob, JobWorker
from django_pgjobs.outbox import publish
from django_pgjobs.schema.gate_names import PAUSE
from django_pgjobs.states import JobStatus
from django_pgjobs.store.schedules import skip_slots
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.producer.test_waking import listen
from tests.store import rows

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
    connection, declare, settings
):
    settings.PGJOBS = {"FULL_REPLACE": True}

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
