"""Rescheduling waiting jobs."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs import enqueue_batch
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.operations.actions.rescheduling import reschedule
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.store.rows import PAST

pytestmark = pytest.mark.quick

HOUR = timedelta(hours=1)


def state(job) -> tuple[str, str | None]:
    return ActiveJob.objects.values_list("status", "held_by").get(pk=job.id)


def test_reschedule_reports_a_result_for_every_id(db):
    pending, running = factories.pending_job(), factories.running_job()
    finished = factories.completed_job()
    expiring = factories.pending_job(expires_at=factories.server_now() + HOUR)

    done = reschedule(None, [pending.id, running.id, finished.id, expiring.id], delay=2 * HOUR)

    assert (done.rescheduled, done.expiring) == ([pending.id], [expiring.id])
    assert done.skipped == [running.id, finished.id]
    assert state(pending) == ("scheduled", None)
    entry = AuditEntry.objects.get()
    assert (entry.act, entry.details) == (
        "reschedule jobs",
        {"ids": [pending.id], "delay": "2:00:00"},
    )
    assert run_jobs()[0].job.pk == expiring.id
    advance("2 hours")
    assert pending.id in [run.job.pk for run in run_jobs()]


@pytest.mark.parametrize("make", [factories.scheduled_job, factories.failed_job])
def test_without_a_time_a_job_can_start_immediately(db, make):
    job = make(due_in=HOUR)

    reschedule(None, [job.id])

    assert state(job) == ("pending", None)


@pytest.mark.parametrize("status", ["failed", "retryable"])
def test_a_retrying_job_keeps_its_status(db, status):
    job = factories.waiting_job(status, due_in=HOUR)

    reschedule(None, [job.id], delay=HOUR)

    assert state(job) == (status, None)


@pytest.mark.parametrize(
    ("group", "attempt", "status"),
    [("g", 0, "retryable"), ("g", 1, "failed"), (None, 1, "scheduled")],
)
def test_a_job_that_has_started_in_a_group_waits_like_a_retry(db, group, attempt, status):
    job = factories.pending_job(group_key=group, started_at=PAST, attempt=attempt, claims=1)

    reschedule(None, [job.id], delay=HOUR)

    assert state(job) == (status, None)


def test_a_rescheduled_job_is_in_the_newest_epoch(db):
    job = factories.pending_job(epoch=0)

    reschedule(None, [job.id])

    assert ActiveJob.objects.get().epoch == factories.newest_epoch(job.status)


def test_a_naive_time_is_in_the_default_time_zone(db, settings):
    settings.TIME_ZONE = "Asia/Tokyo"

    with pytest.warns(RuntimeWarning, match="naive"):
        reschedule(None, [factories.pending_job().id], at=datetime(2100, 1, 1, 9))

    assert ActiveJob.objects.get().scheduled_at == datetime(2100, 1, 1, tzinfo=UTC)


def test_a_blocked_job_stays_blocked_unless_the_new_time_is_in_the_future(db):
    job = factories.pending_job()
    ActiveJob.objects.update(status="blocked", held_by="breaker bank")

    reschedule(None, [job.id])
    assert state(job) == ("blocked", "breaker bank")

    reschedule(None, [job.id], delay=HOUR)
    assert state(job) == ("scheduled", None)


def test_a_dependent_job_waits_for_its_dependencies_and_its_time(db):
    parent = noop.enqueue()
    child = noop.using(after=parent).enqueue()
    enqueue_batch([noop.using(after=child).prepare()])

    reschedule(None, [child.id], delay=HOUR)

    assert state(child) == ("blocked", f"job {parent.id}")
    assert [run.job.pk for run in run_jobs()] == [parent.id]
    advance("1 hour")
    assert len(run_jobs()) == 2


@pytest.mark.slow
def test_a_row_that_is_locked_is_skipped(tables, connect):
    job, other = factories.pending_job(), connect()
    with other.transaction():
        other.execute("SELECT FROM jobs_active FOR UPDATE")

        assert reschedule(None, [job.id]).skipped == [job.id]


def test_a_limit_that_opened_in_the_meantime_is_checked_again(tables):
    job = factories.pending_job()
    ActiveJob.objects.update(status="blocked", held_by="limit bank")

    reschedule(None, [job.id])

    assert state(job) == ("pending", None)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"at": datetime(2030, 1, 1), "delay": HOUR}, r"delay.* at\b|\bat .*delay"),
        ({"delay": 10**6 * HOUR}, "delay .*36525"),
        ({"at": "soon"}, "at: .*'soon'"),
    ],
    ids=["both", "past", "text"],
)
def test_an_invalid_time_is_rejected(db, options, problem):
    with pytest.raises(OperationError, match=problem):
        reschedule(None, [1], **options)


def test_rescheduling_needs_its_permission(db, django_user_model):
    with pytest.raises(PermissionRequired, match="reschedule_job"):
        reschedule(django_user_model.objects.create_user("ada"), [1])
