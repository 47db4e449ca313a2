"""Each cause gets its own advice, and not that of the cause that looks most like it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from typing import NamedTuple

import pytest

from django_pgjobs import exceptions
from django_pgjobs.handler import denials
from django_pgjobs.handler.errors import fingerprint_refusal
from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.models import JobWorker
from django_pgjobs.monitoring.database import server_checks
from django_pgjobs.monitoring.status.health_report import report_health
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.operations.actions import pause_job
from django_pgjobs.states import KILLED_WHILE_STOPPING
from tests import factories
from tests.app.jobs import noop
from tests.monitoring import backlogs as rows
from tests.monitoring.backlogs import ago, blocked, health_of, running_for

SECOND, MINUTE, HOUR = timedelta(seconds=1), timedelta(minutes=1), timedelta(hours=1)


class Case(NamedTuple):
    """A cause. ``stage`` writes its rows, and may return the report to examine."""

    kind: Kind
    advice: str
    nearest: str
    stage: Callable


CASES: dict[str, Case] = {}


def case(kind, advice, *, nearest):
    def add(stage):
        CASES[stage.__name__] = Case(kind, advice, nearest, stage)
        return stage

    return add


def late(**fields):
    return factories.pending_job(scheduled_at=ago(), **fields)


def occupy(slots, *, at_heartbeat, **fields):
    """Fill some of the worker's ten slots."""
    reported = {"default": {"all": 10, "free": 10 - at_heartbeat}}
    JobWorker.objects.update(concurrency=10, running=at_heartbeat, slots=reported)
    for _ in range(slots):
        running_for(SECOND, **fields)


def refused(error):
    job = factories.waiting_job("retryable", due_in=MINUTE, started_at=ago())
    path = f"{error.__module__}.{error.__name__}"
    fingerprint = fingerprint_refusal(path, job.job_name)
    factories.JobAttemptFactory(
        job_id=job.pk, outcome="released", error_class=path, fingerprint=fingerprint
    )


# The database. test_disruptions.py also plays the standby and the read-only server for real.


@case(Kind.UNAVAILABLE, "Run pgjobs_doctor", nearest="a_read_only_server")
def unreadable_tables(site, request):
    site.execute("ALTER TABLE job_workers RENAME TO elsewhere")
    try:
        return report_health()
    finally:
        site.execute("ALTER TABLE elsewhere RENAME TO job_workers")


@case(Kind.STANDBY, "Promote it", nearest="a_read_only_server")
def a_standby(site, request):
    return replace(health_of(site), mode="standby").as_dict()


@case(Kind.READ_ONLY, "default_transaction_read_only", nearest="no_workers")
def a_read_only_server(site, request):
    no_workers(site, request)
    return replace(health_of(site), mode="read_only").as_dict()


@case(Kind.CLOCK, "Correct the clock", nearest="an_overdue_schedule")
def a_clock_that_was_set_back(site, request):
    factories.CronScheduleFactory(last_slot_at=ago(-HOUR), next_run_at=ago(-2 * HOUR))


@case(Kind.DATABASE, "pgjobs_doctor to check again", nearest="no_default_partition")
def a_forgotten_transaction(site, request):
    request.getfixturevalue("monkeypatch").setattr(server_checks, "LONGEST_IDLE", timedelta(0))
    request.getfixturevalue("connect")(autocommit=False).execute("SELECT pg_current_xact_id()")
    Inspector().run_once(site, batch_size=1)


@case(Kind.PARTITIONS, "should recreate it", nearest="no_maintenance")
def no_default_partition(site, request):
    request.getfixturevalue("without_defaults")


@case(Kind.TENANT_MOVE, "pgjobs_move_tenant", nearest="a_tenant_at_its_cap")
def an_unfinished_move(site, request):
    site.execute("INSERT INTO tenant_holds (tenant_id, had_config) VALUES (7, false)")


# Processes


@case(Kind.MAINTENANCE, "pgjobs_maintain", nearest="jobs_that_stay_scheduled")
def no_maintenance(site, request):
    site.execute("DELETE FROM maintenance_leader")
    jobs_that_stay_scheduled(site, request)


@case(Kind.OVERDUE_JOBS, "Check that a worker or the maintenance", nearest="no_maintenance")
def jobs_that_stay_scheduled(site, request):
    factories.scheduled_job(due_in=-MINUTE)


@case(Kind.NO_WORKERS, "Start one with manage.py pgjobs_worker", nearest="an_unserved_queue")
def no_workers(site, request):
    JobWorker.objects.all().delete()
    late()


@case(Kind.UNRESPONSIVE_WORKER, "then retried automatically", nearest="a_hung_job")
def a_worker_that_vanished(site, request):
    factories.JobWorkerFactory(worker_id="gone:1:a", heartbeat_at=ago())
    running_for(worker="gone:1:a")


@case(Kind.CRASHING_WORKERS, "Run fewer of them at once", nearest="a_worker_that_vanished")
def workers_that_keep_crashing(site, request):
    rows.crashed("gone:1:a", recovered=2 * MINUTE)
    rows.crashed("gone:2:a")
    rows.crashed("gone:2:a")


@case(Kind.KILLED_WHILE_STOPPING, "Lower SHUTDOWN_TIMEOUT", nearest="a_worker_that_vanished")
def a_shutdown_that_was_cut_short(site, request):
    job = factories.waiting_job("retryable", due_in=MINUTE)
    fingerprint = f"{KILLED_WHILE_STOPPING}a1b2c3"
    factories.JobAttemptFactory(job_id=job.pk, outcome="lost", fingerprint=fingerprint)


# Late queues


@case(Kind.UNSERVED_QUEUE, "--queues mail", nearest="no_workers")
def an_unserved_queue(site, request):
    late(queue_name="mail")


@case(Kind.UNSERVED_QUEUE, "Stop draining", nearest="a_backlog")
def a_draining_worker(site, request):
    JobWorker.objects.update(is_draining=True)
    late()


@case(Kind.PAUSED_QUEUE, "Resume the queue", nearest="a_tenant_at_its_cap")
def a_paused_queue(site, request):
    factories.PausedQueueFactory()
    late()


@case(Kind.LATE_QUEUE, "Start more workers", nearest="a_tenant_at_its_cap")
def a_backlog(site, request):
    occupy(9, at_heartbeat=8)
    late()


@case(Kind.LATE_QUEUE, "Start more workers", nearest="a_tenant_at_its_cap")
def a_backlog_at_an_instant_between_jobs(site, request):
    occupy(0, at_heartbeat=10)
    late()


@case(Kind.LATE_QUEUE, "Start more workers", nearest="a_tenant_at_its_cap")
def a_backlog_since_the_last_heartbeat(site, request):
    occupy(9, at_heartbeat=0)
    late()


@case(Kind.LATE_QUEUE, "Start more workers", nearest="a_tenant_at_its_cap")
def a_backlog_in_another_queue(site, request):
    occupy(10, at_heartbeat=10, queue_name="bulk")
    late()


@case(Kind.LATE_QUEUE, "Workers have free slots. Check for a tenant", nearest="a_backlog")
def a_worker_that_claims_nothing(site, request):
    factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=2)
    occupy(0, at_heartbeat=0)
    late(tenant_id=7)


@case(Kind.LATE_QUEUE, "at its concurrency cap of 2", nearest="a_worker_that_claims_nothing")
def a_tenant_at_its_cap(site, request):
    factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=2)
    occupy(2, at_heartbeat=2, tenant_id=7)
    late(tenant_id=7)


@case(Kind.LATE_QUEUE, "at its concurrency cap of 8", nearest="a_backlog")
def a_tenant_at_a_high_cap(site, request):
    factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=8)
    occupy(8, at_heartbeat=8, tenant_id=7)
    late(tenant_id=7)


@case(Kind.LONG_RUNNING, "pgjobs_cancel --force", nearest="a_backlog")
def a_hung_job(site, request):
    occupy(3, at_heartbeat=9)
    for _ in range(6):
        running_for()
    late()


# Jobs that workers can't run


@case(Kind.UNKNOWN_JOB, "former_names", nearest="a_renamed_argument")
def an_unknown_name(site, request):
    refused(exceptions.UnknownJob)


@case(Kind.UNKNOWN_JOB, "Deploy the code", nearest="a_renamed_argument")
def a_newer_payload(site, request):
    refused(exceptions.NewerPayload)


@case(Kind.UNKNOWN_JOB, "with upcast", nearest="a_newer_payload")
def a_renamed_argument(site, request):
    refused(exceptions.InvalidPayload)


@case(Kind.UNKNOWN_JOB, "ENCRYPTION_KEYS", nearest="a_newer_payload")
def a_missing_key(site, request):
    refused(exceptions.EncryptionKeyMissing)


@case(Kind.UNKNOWN_JOB, "Fix the storage", nearest="a_newer_payload")
def a_broken_storage(site, request):
    refused(exceptions.StorageUnavailable)


@case(Kind.UNAPPLIED_MIGRATION, "migrate if you haven't", nearest="a_newer_payload")
def an_unapplied_migration(site, request):
    refused(exceptions.MigrationPending)


# Failed and lost jobs


@case(Kind.FAILING, "--status retrying", nearest="a_dead_job")
def a_failing_job(site, request):
    rows.failing(attempts=3)


@case(Kind.DEAD_JOBS, "then retry the job", nearest="a_failing_job")
def a_dead_job(site, request):
    factories.dead_job(fingerprint="f")


@case(Kind.DEAD_JOBS, "--status retrying", nearest="an_erased_dead_job")
def a_dead_job_among_failing_ones(site, request):
    a_failing_job(site, request)
    a_dead_job(site, request)


@case(Kind.DEAD_JOBS, "delete the dead jobs", nearest="a_dead_job")
def an_erased_dead_job(site, request):
    factories.dead_job(fingerprint="f", error_message=None, payload={"$erased": True})


@case(Kind.BREAKER, "probe job through", nearest="a_failing_job")
def an_open_breaker(site, request):
    factories.BreakerFactory(state="open", retry_at=ago(-HOUR))
    a_failing_job(site, request)


@case(Kind.EXPIRED_JOBS, "without an expiry", nearest="expiry_in_an_unserved_queue")
def an_expired_job(site, request):
    rows.expired()


@case(Kind.EXPIRED_JOBS, "The queue has no workers", nearest="a_cancelled_parent")
def expiry_in_an_unserved_queue(site, request):
    rows.expired(queue_name="mail")


@case(Kind.CANCELLED_DEPENDENTS, "was cancelled on purpose", nearest="a_dead_job")
def a_cancelled_parent(site, request):
    rows.cancelled_by(f"job {factories.cancelled_job().pk}")


# Blocked jobs


@case(Kind.BLOCKED, "Raise it in the admin", nearest="a_hung_job")
def a_low_limit(site, request):
    factories.LimitFactory()
    rows.hold_limit(site, "limit bank", running_for(SECOND))
    blocked("limit bank")


@case(Kind.BLOCKED, "pgjobs_why", nearest="a_low_limit")
def a_slow_group(site, request):
    rows.line_up(site, "group 0/g", running_for(SECOND), blocked("group 0/g"))


@case(Kind.PAUSED_JOB, "pgjobs_resume --job", nearest="a_paused_queue")
def a_paused_name(site, request):
    pause_job(None, noop.name)
    blocked(f"job-pause {noop.name}")


@case(Kind.STALLED_BATCH, "pgjobs_why", nearest="a_snoozing_job")
def a_batch_with_a_lingering_job(site, request):
    batch = rows.old_batch()
    factories.waiting_job("retryable", due_in=HOUR, started_at=ago(), batch_id=batch.pk)


@case(Kind.SNOOZING, "Fix what the handler is waiting for", nearest="an_interrupted_job")
def a_snoozing_job(site, request):
    rows.snoozing()


@case(Kind.INTERRUPTED, "makes its worker restart", nearest="a_snoozing_job")
def an_interrupted_job(site, request):
    rows.interrupted()


@case(Kind.NO_CONNECTION, "with the current one", nearest="a_full_connection_limit")
def a_rotated_password(site, request):
    rows.denied(denials.PasswordRejected)


@case(Kind.NO_CONNECTION, "raise that limit", nearest="a_rotated_password")
def a_full_connection_limit(site, request):
    rows.denied(denials.TooManyConnections)


@case(Kind.NO_CONNECTION, "If the password or the host", nearest="a_deleted_release")
def an_unknown_failure_to_connect(site, request):
    rows.denied(denials.ConnectionFailed)


@case(Kind.NO_CHILD_PROCESS, "deleted the worker's files", nearest="an_interrupted_job")
def a_deleted_release(site, request):
    rows.denied(denials.NoChildProcess)


@case(Kind.DEADLOCK, "Cancel one", nearest="a_misnamed_message")
def a_deadlock(site, request):
    first, second = rows.suspended(), rows.suspended()
    rows.wait_for(first, second)
    rows.wait_for(second, first)


@case(Kind.MISNAMED_MESSAGE, "Send it again", nearest="a_snoozing_job")
def a_misnamed_message(site, request):
    rows.add_step(job := rows.suspended(), topics=["approved"])
    rows.add_message(job, "aproved")


@case(Kind.UNREAD_MESSAGE, "A retry receives", nearest="a_misnamed_message")
def a_dead_job_with_a_message(site, request):
    job = factories.dead_job(completed_at=ago(48 * HOUR))
    rows.add_message(job, "paid")
    site.execute("UPDATE pgjobs_messages SET is_sent_to_dead = true, sent_at = now()")


# Schedules


@case(Kind.LATE_SCHEDULE, "Check that the maintenance process", nearest="a_broken_schedule")
def an_overdue_schedule(site, request):
    factories.CronScheduleFactory(next_run_at=ago())


@case(Kind.LATE_SCHEDULE, "No such zone", nearest="an_overdue_schedule")
def a_broken_schedule(site, request):
    factories.CronScheduleFactory(problem="No such zone.")


@case(Kind.SKIPPED_SCHEDULE, "pgjobs_why", nearest="an_overdue_schedule")
def a_schedule_behind_a_long_job(site, request):
    rows.took(HOUR)
    rows.skipped_schedule(site, running_for())


@case(Kind.UNKNOWN_JOB, "Change the schedule's job", nearest="a_newer_payload")
def a_schedule_of_a_removed_job(site, request):
    factories.CronScheduleFactory(job_name=f"{noop.name}_old")


@case(Kind.UNSYNCED_SCHEDULES, "migrate with the current code", nearest="an_overdue_schedule")
def a_deploy_without_migrate(site, request):
    site.execute(
        "UPDATE job_workers SET schedule_owner = 'shop', unsynced_schedules = '{nightly}', "
        "unsynced_since = %s",
        [ago(HOUR)],
    )


@pytest.mark.parametrize("name", CASES)
def test_a_cause_gets_its_own_advice(connection, request, settings, name):
    settings.PGJOBS = {**settings.PGJOBS, "HOLDS_FAIL_HEALTH": True}
    kind, advice, nearest, stage = CASES[name]
    rows.set_up_site(connection)

    report = stage(connection, request) or health_of(connection).as_dict()

    # The factories write history to the default partitions.
    details = report["problem_details"]
    found = [one for one in details if kind == "partitions" or one["kind"] != "partitions"]
    assert {one["kind"] for one in found} == {kind}
    text = " ".join(f"{one['text']} {one['detail']}" for one in found)
    assert advice in text
    assert CASES[nearest].advice not in text


def test_every_kind_of_problem_has_a_case():
    assert {one.kind for one in CASES.values()} == set(Kind)
