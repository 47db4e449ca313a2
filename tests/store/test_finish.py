"""Ending attempts under the fence: by their owner, once, and in one statement."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.states import JobStatus, Outcome
from django_pgjobs.store.finish.finishing import (
    Success,
    complete_jobs,
    renew_leases,
    resolve_attempts,
    start_attempts,
)
from tests import factories
from tests.factories import WORKER, running_job
from tests.fixtures.database import wait_until_blocked
from tests.store import rows
from tests.store.access import database_access
from tests.store.calls import (
    LEASE,
    check,
    complete,
    end,
    reap,
    renew,
    resolve,
)

pytestmark = pytest.mark.quick

__all__ = ["database_access"]

MINUTE = timedelta(minutes=1)
DAY = timedelta(days=1)


def renewed(connection, job, **values):
    return [job.id] if renew(connection, job, **values).is_owned else []


def ended(connection, job, **values):
    return [row.id for row in end(connection, job, **values)]


FINISHING = pytest.mark.parametrize("finish", [complete, ended, renewed])


@FINISHING
class TestFence:
    """Only the owner of a running attempt may write anything."""

    def test_the_owner_may(self, finish):
        job = factories.running_job()

        assert finish(connection, job) == [job.id]

    def test_a_stale_token_may_not(self, finish):
        job = factories.running_job()
        before = ActiveJob.objects.values().get()
        job.fence_token -= 1

        assert finish(connection, job) == []
        assert ActiveJob.objects.values().get() == before
        assert_nothing_recorded()

    def test_another_worker_with_the_same_token_may_not(self, finish):
        """A token may be issued again, to another worker, after an asynchronous failover."""
        job = factories.running_job(worker="worker-b")
        before = ActiveJob.objects.values().get()

        assert finish(connection, job, worker="worker-a") == []
        assert ActiveJob.objects.values().get() == before
        assert_nothing_recorded()

    def test_a_job_that_does_not_run_may_not(self, finish):
        """The CHECK on leases forbids such a row; the fence does not lean on it."""
        job = factories.running_job()
        with connection.cursor() as cursor:
            cursor.execute("ALTER TABLE jobs_active DROP CONSTRAINT jobs_active_rules")
            cursor.execute("UPDATE jobs_active SET status = 'pending'")

        assert finish(connection, job) == []
        assert ActiveJob.objects.get().status == JobStatus.PENDING
        assert_nothing_recorded()

    def test_a_job_that_is_gone_is_not_missed(self, finish):
        job = factories.completed_job()

        assert finish(connection, job) == []

    def test_losing_one_lease_does_not_cost_its_siblings_theirs(self, finish):
        lost, kept = factories.running_job(), factories.running_job()
        lost.fence_token += 1

        assert [*finish(connection, lost), *finish(connection, kept)] == [kept.id]


def assert_nothing_recorded():
    assert not CompletedJob.objects.exists()
    assert not JobAttempt.objects.exists()


class TestCompleteJobs:
    """Success."""

    def test_the_whole_row_moves_to_history(self):
        job = factories.running_job(
            attempt=2,
            tenant_id=5,
            queue_name="mail",
            priority=3,
            payload={"order": 7},
            payload_version=2,
            idempotency_key="k",
            group_key="g",
            meta={"tags": ["x"]},
            expires_at=factories.server_now(),
            generation=0,
        )

        complete(connection, job, result='{"sent": true}')

        finished = CompletedJob.objects.get()
        kept = {field.name for field in CompletedJob._meta.fields} - {
            "status",
            "completed_at",
            "error_class",
            "error_message",
            "fingerprint",
            "result",
            "log",
            "end_reason",
            "cause_id",
            "cause_gate",
        }
        assert {name: getattr(finished, name) for name in kept} == {
            name: getattr(job, name) for name in kept
        }
        assert (finished.status, finished.result) == (JobStatus.COMPLETED, {"sent": True})
        assert job.locked_at < finished.completed_at <= factories.server_now()
        assert not ActiveJob.objects.exists()

    def test_a_success_is_not_written_twice(self):
        job = factories.running_job()

        complete(connection, job)

        assert not JobAttempt.objects.exists()
        assert complete(connection, job) == []
        assert CompletedJob.objects.count() == 1

    def test_many_are_recorded_at_once_each_with_its_result(self):
        jobs = [factories.running_job() for _ in range(5)]
        successes = [Success(job.id, job.fence_token, str(job.id)) for job in reversed(jobs)]

        written = complete_jobs(connection, successes, worker_id=WORKER)

        assert {job.id: job.status for job in written} == dict.fromkeys(
            (job.id for job in jobs), JobStatus.COMPLETED
        )
        assert all(job.result == job.id for job in CompletedJob.objects.all())

    def test_a_job_without_a_result_or_log_does_not_cost_another_its_own(self):
        values = [(None, "Paid."), ("7", None)]
        jobs = [factories.running_job() for _ in values]
        successes = [
            Success(job.id, job.fence_token, *one) for job, one in zip(jobs, values, strict=True)
        ]

        complete_jobs(connection, successes, worker_id=WORKER)

        assert set(CompletedJob.objects.values_list("result", "log")) == {
            (None, "Paid."),
            (7, None),
        }

    def test_no_success_is_no_error(self):
        assert complete_jobs(connection, [], worker_id=WORKER) == []

    def test_a_job_whose_cancellation_was_requested_ends_as_cancelled(self):
        job = factories.running_job(cancel_requested=True)

        success = Success(job.id, job.fence_token, '"done"')
        written = complete_jobs(connection, [success], worker_id=WORKER)

        assert [one.status for one in written] == [JobStatus.CANCELLED]
        finished, attempt = CompletedJob.objects.get(), JobAttempt.objects.get()
        assert (finished.status, finished.result) == (JobStatus.CANCELLED, None)
        assert (attempt.outcome, attempt.fence_token) == ("cancelled", job.fence_token)
        assert attempt.finished_at == finished.completed_at

    def test_a_cancellation_that_is_just_being_requested_is_not_missed(self, connect, background):
        job = factories.running_job()
        canceller, finisher, observer = connect(), connect(), connect()
        with canceller.transaction():
            canceller.execute("UPDATE jobs_active SET cancel_requested = true")
            completion = background(complete, finisher, job)
            wait_until_blocked(observer, finisher)

        assert completion.result() == [job.id]
        assert CompletedJob.objects.get().status == JobStatus.CANCELLED

    def test_a_missing_partition_does_not_make_a_job_unfinishable(self):
        job = factories.running_job()
        long_ago = factories.server_now() - timedelta(days=400)

        assert complete(connection, job, now=long_ago) == [job.id]
        assert CompletedJob.objects.get().completed_at == long_ago


class TestCheckLeases:
    """The check of long-running attempts."""

    def test_a_healthy_attempt_is_not_returned(self):
        assert check(connection, factories.running_job()) == {}

    def test_a_cancellation_is_reported(self):
        job = factories.running_job(cancel_requested=True)

        assert check(connection, factories.running_job(), job) == {job.id: True}

    def test_a_lost_lease_is_reported(self):
        taken = factories.running_job(worker="worker-b")
        reclaimed = factories.running_job()
        reclaimed.fence_token -= 1
        gone = factories.completed_job()

        heard = check(connection, factories.running_job(), taken, reclaimed, gone)

        assert heard == {taken.id: False, reclaimed.id: False, gone.id: False}

    def test_the_lease_stays_as_it_is(self):
        job = factories.running_job(cancel_requested=True)
        before = job.lease_expires

        check(connection, job)

        job.refresh_from_db()
        assert job.lease_expires == before


class TestRenewLeases:
    """The heartbeat."""

    def test_a_lease_is_extended_from_now(self):
        job = factories.running_job(lease_expires_in=MINUTE)
        now = factories.server_now()

        renewal = renew(connection, job, lease=DAY)

        job.refresh_from_db()
        assert (renewal.is_owned, renewal.cancel_requested) == (True, False)
        assert now + DAY <= job.lease_expires < now + DAY + MINUTE

    def test_an_expired_lease_is_owned_until_it_is_reaped(self):
        job = factories.running_job(lease_expired_by=MINUTE)

        assert renew(connection, job).is_owned
        job.refresh_from_db()
        assert job.lease_expires > factories.server_now()

    def test_a_lease_is_never_shortened(self):
        job = factories.running_job(lease_expires_in=DAY)
        before = job.lease_expires

        renew(connection, job, lease=MINUTE)

        job.refresh_from_db()
        assert job.lease_expires == before

    def test_a_renewal_reports_a_cancellation(self):
        job = factories.running_job(cancel_requested=True)

        assert renew(connection, job).cancel_requested

    def test_every_attempt_gets_an_answer(self):
        mine, gone = factories.running_job(), factories.completed_job()
        attempts = [(job.id, job.fence_token) for job in (mine, gone)]

        renewals = renew_leases(connection, attempts, worker_id=WORKER, lease=LEASE)

        assert {row.id: row.is_owned for row in renewals} == {mine.id: True, gone.id: False}

    def test_of_two_attempts_of_one_job_only_the_newer_is_owned(self):
        """A worker may claim again what it has lost, while its old handler still runs."""
        job = factories.running_job()
        old = job.fence_token - 1
        attempts = [(job.id, old), (job.id, job.fence_token)]

        renewals = renew_leases(connection, attempts, worker_id=WORKER, lease=LEASE)

        owned = {renewal.fence_token: renewal.is_owned for renewal in renewals}
        assert owned == {old: False, job.fence_token: True}

    def test_the_lease_of_a_stalled_attempt_is_left_to_expire(self):
        job = factories.running_job(lease_expires_in=MINUTE, cancel_requested=True)
        before = job.lease_expires

        renewal = renew(connection, job, lease=DAY, stalled={job.fence_token})

        job.refresh_from_db()
        assert job.lease_expires == before
        assert (renewal.is_owned, renewal.cancel_requested) == (True, True)

    @pytest.mark.parametrize(
        ("finish", "status"),
        [(end, JobStatus.FAILED), (lambda connection, job: reap(connection), JobStatus.PENDING)],
    )
    def test_the_progress_of_an_attempt_ends_with_it(self, finish, status):
        job = factories.running_job(lease_expired_by=MINUTE, progress={"current": 3})

        finish(connection, job)

        job.refresh_from_db()
        assert (job.status, job.progress) == (status, None)

    def test_a_locked_row_is_not_waited_for_and_not_called_lost(self, connect):
        job = factories.running_job(lease_expires_in=MINUTE)
        with connect() as other, other.transaction():
            other.execute("SELECT FROM jobs_active FOR UPDATE")

            renewal = renew(connect(), job, lease=DAY)

        job.refresh_from_db()
        assert renewal.is_owned
        assert job.lease_expires < factories.server_now() + DAY

    def test_a_renewal_touches_no_index(self):
        """It may stay on its page: a HOT update, if there is room."""
        with connection.cursor() as cursor:
            cursor.execute(
                "SELECT indexdef FROM pg_indexes WHERE tablename = 'jobs_active' "
                "AND indexdef LIKE '%%lease_expires%%'",
                [],
            )

            assert cursor.fetchall() == []


class TestResolveAttempts:
    """Lost answers and lost leases."""

    def test_a_success_is_recorded(self):
        job = factories.running_job()
        complete(connection, job)

        assert resolve(connection, job)

    @pytest.mark.parametrize(
        "outcome",
        [Outcome.FAILED, Outcome.TIMEOUT, Outcome.SNOOZED, Outcome.CANCELLED, Outcome.LOST],
    )
    def test_an_ending_is_recorded(self, outcome):
        job = factories.running_job()
        end(connection, job, outcome)

        assert resolve(connection, job)

    def test_a_cancelled_success_is_recorded(self):
        job = factories.running_job(cancel_requested=True)
        complete(connection, job)

        assert resolve(connection, job)

    def test_the_success_of_a_later_attempt_is_not_this_ones(self):
        job = factories.running_job(attempt=2)
        complete(connection, job)

        assert not resolve(connection, job, fence_token=job.fence_token - 1)

    def test_the_success_of_another_worker_is_not_this_ones(self):
        """After an asynchronous failover a token may be issued twice."""
        job = factories.running_job()
        complete(connection, job)

        assert not resolve(connection, job, worker="worker-b")

    def test_the_ending_of_another_worker_is_not_this_ones(self):
        job = factories.running_job()
        end(connection, job)

        assert not resolve(connection, job, worker="worker-b")

    def test_a_running_attempt_is_not_recorded(self):
        assert not resolve(connection, factories.running_job())

    def test_no_attempt_is_no_error(self):
        assert resolve_attempts(connection, [], worker_id="worker-a") == []


@pytest.mark.parametrize(("given", "used"), [("local", "on"), ("remote_apply", "remote_apply")])
def test_the_start_of_an_only_attempt_is_committed_durably(given, used):
    job = factories.running_job()
    factories.query_value(f"SELECT set_config('synchronous_commit', '{given}', true)")

    start_attempts(connection, [(job.id, job.fence_token)])

    assert factories.query_value("SHOW synchronous_commit") == used
    assert ActiveJob.objects.get().max_attempts == 1


def test_the_status_and_the_batch_can_be_read_after_a_lost_response():
    snoozed, member = jobs = running_job(), running_job(batch_id=rows.add_batch())
    end(connection, snoozed, Outcome.SNOOZED)
    complete(connection, member)

    found = resolve_attempts(
        connection, [(job.id, job.fence_token) for job in jobs], worker_id=WORKER
    )

    assert {job.status: job.batch_id for job in found} == {
        "retryable": None,
        "completed": member.batch_id,
    }


def test_the_outcome_can_be_read_after_a_lost_response_unless_the_lease_was_lost():
    factories.JobAttemptFactory(job_id=1, fence_token=1, outcome="released")
    factories.JobAttemptFactory(job_id=2, fence_token=2, outcome="timeout")
    dead, reaped = factories.dead_job(attempt=1), factories.completed_job(status="dead")
    keys = [(1, 1), (1, 2), (2, 2), (dead.id, dead.fence_token), (reaped.id, reaped.fence_token)]

    found = resolve_attempts(connection, keys, worker_id=WORKER)

    assert sorted((job.status, job.outcome) for job in found) == [
        ("dead", "failed"),
        ("failed", "timeout"),
        ("retryable", "released"),
    ]
