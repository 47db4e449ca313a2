"""A job doesn't start over after its expiry."""

from __future__ import annotations

from contextlib import closing
from datetime import timedelta

import pytest
from django.db.models import F

from django_pgjobs import JobContext, LimitExhausted, Snooze, operations
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import StorageUnavailable
from django_pgjobs.maintenance.stager import Expirer
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations.actions.forecasts import was_interrupted
from django_pgjobs.states import EndReason, Outcome
from django_pgjobs.store.finish.finishing import Success
from django_pgjobs.store.operations.redrives import find_expiring_jobs
from django_pgjobs.store.run.handlers import save_receipt
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.testing.worker import InlineWorker
from tests.app.jobs import fail_once, noop, snooze
from tests.store import calls

DAY = timedelta(days=1)

pytestmark = pytest.mark.django_db


def refuse():
    raise ConnectionError("no gateway")


def assert_expired(job):
    row = CompletedJob.objects.get(pk=job.id)
    assert (row.status, row.end_reason, row.claims) == ("cancelled", EndReason.EXPIRED, 1)


@pytest.mark.parametrize(
    "error",
    [ConnectionError("gateway"), StorageUnavailable("gateway"), LimitExhausted("gateway", 9)],
)
def test_a_retry_expires_with_its_last_error(declare, error):
    @declare(on_failure=noop)
    def send_code():
        raise error

    job = send_code.using(expires=DAY).enqueue()
    run_jobs(raise_errors=False)
    advance(2 * DAY)

    assert [run.name for run in run_jobs()] == [noop.name]
    assert_expired(job)
    assert "gateway" in job.error


def test_a_retry_in_time_runs():
    job = fail_once.using(expires=DAY).enqueue()
    run_jobs(raise_errors=False)
    advance("1h")
    run_jobs()

    assert job.status == "completed"


def test_a_retry_after_a_crash_expires_and_can_be_redriven():
    job = noop.using(expires=DAY).enqueue()
    run_jobs(crash_after="claim")
    advance(2 * DAY)

    assert run_jobs() == []
    assert_expired(job)
    assert was_interrupted(CompletedJob.objects.get())
    job.redrive()
    assert len(run_jobs()) == 1


def test_a_worker_refuses_a_retry_that_waited_too_long_without_maintenance():
    job = fail_once.using(expires=DAY, group="one").enqueue()
    follower = noop.using(group="one").enqueue()
    run_jobs(raise_errors=False)
    ActiveJob.objects.filter(pk=job.id).update(status="pending")
    advance(2 * DAY)

    with closing(InlineWorker(get_settings(), registry)) as worker:
        assert worker.claim().job.id == follower.id
    assert_expired(job)


def test_maintenance_expires_a_retry_that_is_not_due_unless_it_is_locked(connection, connect):
    job = noop.using(expires=DAY).enqueue()
    calls.end(connection, *calls.claim_jobs(connection).jobs, Outcome.FAILED, delay=9 * DAY)
    advance(2 * DAY)

    with connection.transaction():
        connection.execute("SELECT FROM jobs_active FOR UPDATE")
        assert Expirer().run_once(connect(), batch_size=9).touched == []
    assert Expirer().run_once(connection, batch_size=9).touched == [job.id]


def test_an_atomic_job_that_has_committed_does_not_expire(connection):
    noop.using(expires=DAY).enqueue()
    (claimed,) = calls.claim_jobs(connection).jobs
    calls.end(connection, claimed, Outcome.LOST)
    save_receipt(connection, Success(claimed.id, claimed.fence_token, None))
    advance(2 * DAY)

    assert Expirer().run_once(connection, batch_size=9).touched == []


def test_a_snooze_is_no_retry_even_after_a_failure(declare):
    @declare
    def poll(context: JobContext):
        return refuse() if context.claims == 1 else Snooze(DAY)

    poll.using(expires=DAY).enqueue()
    run_jobs(raise_errors=False)
    advance("1h")
    snooze.using(expires=DAY).enqueue()
    run_jobs()
    advance(2 * DAY)

    assert len(run_jobs()) == 2


@pytest.mark.parametrize(
    ("begin", "goes_on"),
    [
        (lambda context: context.step("first", int), True),
        (lambda context: context.sleep("first", DAY), True),
        (lambda context: context.save_cursor(0), True),
        (lambda context: context.cursor, False),
        (lambda context: context.step("first", refuse), False),
        (lambda context: context.step("first", refuse, max_attempts=5), False),
    ],
    ids=["step", "wait", "checkpoint", "no checkpoint", "failed step", "retried step"],
)
def test_only_a_job_that_is_partway_goes_on(declare, begin, goes_on):
    @declare
    def export(context: JobContext):
        begin(context)
        refuse()

    export.using(expires=DAY).enqueue()
    run_jobs(raise_errors=False)
    advance(2 * DAY)

    assert len(run_jobs(raise_errors=False)) == goes_on


@pytest.mark.parametrize("options", [{}, {"unique_for": 9 * DAY}])
@pytest.mark.parametrize("error", [ConnectionError(), LimitExhausted("gateway"), Snooze(9)])
def test_an_expired_retry_gives_up_its_key(declare, options, error):
    @declare(unique_by=[], **options)
    def send_code():
        raise error

    job = send_code.using(expires=DAY).enqueue()
    run_jobs(raise_errors=False)
    assert send_code.enqueue().id == job.id
    advance(2 * DAY)
    latest = send_code.enqueue()

    assert (latest.id == job.id) == (type(error) is Snooze)
    assert [run.id for run in run_jobs(raise_errors=False)] == [latest.id]


@pytest.mark.parametrize("replace", [False, True])
def test_an_expired_retry_after_a_crash_gives_up_its_key(connection, replace):
    job = noop.using(expires=DAY, unique_key="a").enqueue()
    calls.claim_jobs(connection)
    advance(2 * DAY)
    calls.reap(connection)
    latest = noop.using(unique_key="a", replace=replace).enqueue()

    assert [run.id for run in run_jobs()] == [latest.id]
    assert job.status == "cancelled"


@pytest.mark.parametrize("is_running", [False, True])
def test_sql_takes_the_key_of_an_expired_retry_unless_it_runs(connection, is_running):
    job = fail_once.using(expires=DAY, unique_key="a").enqueue()
    run_jobs(raise_errors=False)
    if is_running:
        operations.reschedule([job.id])
        calls.claim_jobs(connection)
    ActiveJob.objects.update(expires_at=F("created_at"))

    found = connection.execute("SELECT pgjobs_enqueue(%s, idempotency_key => 'a')", [job.name])
    assert (found.fetchone() == (job.id,)) == is_running


def test_a_retry_is_not_rescheduled_past_its_expiry(connection):
    job = fail_once.using(expires=DAY).enqueue()
    run_jobs(raise_errors=False)

    assert find_expiring_jobs(connection, [job.id], at="infinity")
    assert not operations.reschedule([job.id], delay=2 * DAY).rescheduled
