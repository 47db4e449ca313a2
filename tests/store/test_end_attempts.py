"""The statement that ends unsuccessful attempts, and what it leaves for the next attempt."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.states import EXPECTED_FINGERPRINT, EXPIRED_FINGERPRINT, JobStatus, Outcome
from django_pgjobs.store.claim.claiming import stage_jobs
from django_pgjobs.store.finish.finishing import UnsuccessfulEnding, end_attempts
from tests import factories
from tests.factories import WORKER, running_job
from tests.fixtures.database import wait_until_blocked
from tests.store import rows
from tests.store.access import database_access
from tests.store.calls import BACKOFF, claim_jobs, end
from tests.store.rows import FUTURE, HOUR, PAST, select

__all__ = ["database_access"]

MINUTE = timedelta(minutes=1)
DAY = timedelta(days=1)


def after(job, outcome=Outcome.FAILED, **values):
    end(connection, job, outcome, **values)
    return ActiveJob.objects.get()


@pytest.mark.parametrize(
    ("outcome", "values", "meta"),
    [
        (Outcome.SNOOZED, {"is_suspension": True}, {"prepaid": True}),
        (Outcome.SNOOZED, {}, {}),
        (Outcome.SNOOZED, {"outages": '{"shutdown": 2}'}, {"outages": {"shutdown": 2}}),
        (Outcome.FAILED, {}, {"outages": {"shutdown": 1}}),
        (Outcome.RELEASED, {"outages": '{"a": 2}'}, {"prepaid": True, "outages": {"a": 2}}),
        (Outcome.RELEASED, {}, {"prepaid": True, "outages": {"shutdown": 1}}),
    ],
)
def test_the_outcome_decides_whether_permits_and_free_retries_carry_over(outcome, values, meta):
    job = running_job(meta={"tags": ["a"], "prepaid": True, "outages": {"shutdown": 1}})

    assert after(job, outcome, **values).meta == {"tags": ["a"], **meta}


@pytest.mark.parametrize(("losses", "attempt"), [(2, 0), (3, 1)])
def test_only_three_losses_before_the_start_are_free(losses, attempt):
    assert after(running_job(losses=losses), Outcome.LOST, has_started=False).attempt == attempt


def test_an_open_breaker_does_not_excuse_a_crash():
    factories.BreakerFactory(state="open")

    assert after(running_job(), Outcome.LOST).attempt == 1


def test_a_requeued_job_keeps_its_position():
    job = running_job(scheduled_at=PAST)

    assert after(job, Outcome.RELEASED, delay=timedelta(0)).scheduled_at == PAST


def test_a_retry_budget_delays_the_retry_of_a_step():
    job = after(running_job(), Outcome.SNOOZED, delay=timedelta(0), spread=HOUR, now=FUTURE)

    assert FUTURE < job.scheduled_at <= FUTURE + HOUR


def test_a_retry_can_change_the_arguments_and_the_number_of_attempts():
    job = after(running_job(), payload='{"page": 2}', max_attempts=77)

    assert (job.payload, job.max_attempts) == ({"page": 2}, 77)


@pytest.mark.parametrize(
    ("outcome", "has_started"), [(Outcome.LOST, True), (Outcome.TIMEOUT, False)]
)
def test_a_crash_or_a_hang_before_the_start_adds_to_the_suspicion(outcome, has_started):
    job = after(running_job(losses=1, started_at=PAST), outcome, has_started=has_started)

    assert (job.losses, job.started_at) == (2, PAST)


def test_a_job_that_was_only_prefetched_has_never_started():
    assert after(running_job(), Outcome.RELEASED, has_started=False).started_at is None


def test_a_snooze_without_a_delay_goes_behind_the_backlog():
    job = after(running_job(), Outcome.SNOOZED, delay=timedelta(0), now=FUTURE)

    assert (job.status, job.scheduled_at) == ("retryable", FUTURE)


def test_a_retry_budget_does_not_delay_a_failure_that_a_breaker_excuses():
    factories.BreakerFactory(state="open")

    assert after(running_job(), delay=HOUR, spread=HOUR, now=FUTURE).scheduled_at == FUTURE + HOUR


def test_a_jobs_own_cap_limits_the_backoff():
    job = running_job()
    ending = UnsuccessfulEnding(
        id=job.id, fence_token=job.fence_token, outcome=Outcome.FAILED, backoff_cap=timedelta(0)
    )

    end_attempts(
        connection, [ending], worker_id=WORKER, backoff_base=HOUR, backoff_cap=HOUR, now=FUTURE
    )

    assert ActiveJob.objects.get().scheduled_at == FUTURE


@pytest.mark.parametrize("fingerprint", [EXPECTED_FINGERPRINT, EXPIRED_FINGERPRINT])
def test_an_attempt_without_an_error_group_has_its_log_and_release(fingerprint):
    factories.JobWorkerFactory(release="old")
    factories.JobWorkerFactory(worker_id=WORKER, pid=1, release="new")

    end(connection, running_job(), fingerprint=fingerprint, log="Paid.")

    assert select("fingerprint, log, release", "job_attempts") == [(None, "Paid.", "new")]


def test_the_reason_for_a_cancellation_replaces_the_error():
    job = running_job(cancel_requested=True, cancel_reason="Enough.", batch_id=rows.add_batch())

    (ended,) = end(connection, job, error_class="ValueError", error_message="No.")

    assert (ended.outcome, ended.batch_id) == ("cancelled", job.batch_id)
    assert select("error_class, error_message", "jobs_completed") == [(None, "Enough.")]


def test_a_suspension_has_maintenance_check_what_it_waits_for():
    job = running_job(claims=2)
    for number, (kind, claim, is_watched) in enumerate(
        [("batch", 2, True), ("job", 2, True), ("job", 1, True), ("job", 2, False)], 1
    ):
        rows.add_step(
            job.id, str(number), kind, awaited_id=number, claim=claim, is_watched=is_watched
        )

    end(connection, job, Outcome.SNOOZED, is_suspension=True)

    assert select("gate", "pgjobs_gate_changes") == ["batch 1", "job 2"]


class TestEndAttempts:
    """Everything but success."""

    @pytest.mark.parametrize("outcome", [Outcome.FAILED, Outcome.TIMEOUT, Outcome.LOST])
    def test_a_failure_backs_off(self, outcome):
        job = factories.running_job()
        now = factories.server_now()

        assert [row.status for row in end(connection, job, outcome, now=now)] == ["failed"]

        job.refresh_from_db()
        assert (job.status, job.attempt, job.claims) == (JobStatus.FAILED, 1, 1)
        assert now <= job.scheduled_at <= now + BACKOFF["backoff_base"]

    def test_the_attempt_is_recorded(self):
        job = factories.running_job(attempt=2, tenant_id=5, queue_name="mail")
        now = factories.server_now()

        end(
            connection,
            job,
            now=now,
            error_class="ValueError",
            error_message="no",
            traceback="Traceback",
            fingerprint="f",
        )

        row = JobAttempt.objects.get(fence_token=job.fence_token)
        assert (row.job_id, row.tenant_id, row.job_name) == (job.id, 5, "tests.noop")
        assert (row.queue_name, row.worker_id, row.outcome) == ("mail", WORKER, "failed")
        assert (row.claim, row.attempt, row.generation) == (2, 2, 0)
        assert (row.started_at, row.finished_at) == (job.locked_at, now)
        assert (row.error_class, row.error_message) == ("ValueError", "no")
        assert (row.traceback, row.fingerprint) == ("Traceback", "f")

    def test_the_ceiling_of_the_backoff_doubles_up_to_the_cap(self):
        now = factories.server_now()
        delays = {attempt: [] for attempt in (1, 3, 12)}
        for attempt, found in delays.items():
            for _ in range(20):
                job = factories.running_job(claims=99, max_attempts=99)
                ActiveJob.objects.filter(pk=job.pk).update(attempt=attempt)
                end(connection, job, now=now)
                job.refresh_from_db()
                found.append(job.scheduled_at - now)

        for attempt, ceiling in ((1, 2), (3, 8), (12, 600)):
            assert timedelta(0) <= min(delays[attempt])
            # Full jitter: twenty times below the middle is one in a million.
            assert timedelta(seconds=ceiling / 2) < max(delays[attempt])
            assert max(delays[attempt]) <= timedelta(seconds=ceiling)

    @pytest.mark.parametrize("base", [timedelta(days=30), timedelta(hours=9)])
    def test_no_backoff_is_too_long_for_an_interval(self, base):
        job = factories.running_job(attempt=40, max_attempts=99)

        end(connection, job, backoff_base=base, backoff_cap=timedelta(days=60))

        job.refresh_from_db()
        assert job.scheduled_at <= factories.server_now() + timedelta(days=60)

    def test_the_backoff_of_a_job_wins_over_the_workers(self):
        now = factories.server_now()
        job = factories.running_job()
        ending = UnsuccessfulEnding(
            id=job.id,
            fence_token=job.fence_token,
            outcome=Outcome.FAILED,
            backoff_base=timedelta(0),
            backoff_cap=DAY,
        )

        end_attempts(
            connection, [ending], worker_id=WORKER, backoff_base=DAY, backoff_cap=DAY, now=now
        )

        job.refresh_from_db()
        assert job.scheduled_at == now

    @pytest.mark.parametrize("attempt", [1_000, 9_999])
    @pytest.mark.parametrize("cap", [timedelta(days=36_525), timedelta(microseconds=1)])
    def test_the_delay_is_bounded_for_any_attempt(self, attempt, cap):
        job = factories.running_job(attempt=1, claims=1, max_attempts=10_000)
        ActiveJob.objects.filter(pk=job.pk).update(attempt=attempt, claims=attempt)
        now = factories.server_now()

        end(connection, job, now=now, backoff_base=cap, backoff_cap=cap)

        job.refresh_from_db()
        assert now <= job.scheduled_at <= now + cap

    def test_a_further_delay_is_added_and_random(self):
        now = factories.server_now()
        delays = []
        for _ in range(20):
            job = factories.running_job()
            end(connection, job, now=now, delay=DAY, spread=DAY)
            job.refresh_from_db()
            delays.append(job.scheduled_at - now)

        assert min(delays) >= DAY
        # Twenty times in one half is one in a million.
        assert min(delays) < 1.5 * DAY < max(delays) <= 2 * DAY

    @pytest.mark.parametrize(
        ("outcome", "losses"), [(Outcome.FAILED, 0), (Outcome.SNOOZED, 0), (Outcome.RELEASED, 2)]
    )
    def test_only_a_handler_that_has_finished_clears_a_suspect(self, outcome, losses):
        job = factories.running_job(losses=2, is_probe=True)

        end(connection, job, outcome)

        job.refresh_from_db()
        assert (job.losses, job.is_probe) == (losses, False)

    def test_a_given_delay_wins(self):
        job = factories.running_job()
        now = factories.server_now()

        end(connection, job, now=now, delay=DAY)

        job.refresh_from_db()
        assert job.scheduled_at == now + DAY

    @pytest.mark.parametrize(
        "values", [{"may_retry": False}, {"outcome": Outcome.TIMEOUT, "may_retry": False}]
    )
    def test_a_failure_that_is_not_retryable_is_final(self, values):
        job = factories.running_job()

        assert [row.status for row in end(connection, job, **values)] == ["dead"]

        finished = CompletedJob.objects.get()
        assert (finished.status, finished.attempt) == (JobStatus.DEAD, 1)
        assert not ActiveJob.objects.exists()

    def test_the_last_failure_is_final_and_keeps_its_error(self):
        job = factories.running_job(attempt=3, max_attempts=3)

        end(connection, job, error_class="ValueError", error_message="no", fingerprint="f")

        finished = CompletedJob.objects.get()
        attempt = JobAttempt.objects.get(claim=3)
        assert (finished.status, finished.fingerprint) == (JobStatus.DEAD, "f")
        assert (finished.error_class, finished.error_message) == ("ValueError", "no")
        assert finished.fence_token == attempt.fence_token == job.fence_token
        assert finished.completed_at == attempt.finished_at

    @pytest.mark.parametrize("outcome", [Outcome.SNOOZED, Outcome.RELEASED])
    def test_a_requeued_attempt_does_not_count(self, outcome):
        job = factories.running_job(attempt=3, max_attempts=3)
        now = factories.server_now()

        assert [row.status for row in end(connection, job, outcome, delay=MINUTE, now=now)] == [
            "retryable"
        ]

        job.refresh_from_db()
        assert (job.status, job.attempt, job.claims) == (JobStatus.RETRYABLE, 2, 3)
        assert job.scheduled_at == now + MINUTE
        assert JobAttempt.objects.get(claim=3).outcome == outcome

    def test_a_released_job_keeps_its_position_before_the_backlog(self):
        first, *_ = [factories.pending_job() for _ in range(3)]
        (claimed,) = claim_jobs(connection, limit=1).jobs

        end(connection, claimed, Outcome.RELEASED, delay=timedelta(0))

        assert claimed.id == first.id
        assert [job.id for job in claim_jobs(connection, limit=1).jobs] == [first.id]

    def test_a_snoozed_job_can_be_claimed_again_with_the_same_attempt(self):
        job = factories.running_job(attempt=3, max_attempts=3)
        end(connection, job, Outcome.SNOOZED, delay=timedelta(0))

        stage_jobs(connection, limit=10)
        (claimed,) = claim_jobs(connection).jobs

        assert (claimed.attempt, claimed.claims) == (3, 4)

    def test_a_handler_may_cancel(self):
        job = factories.running_job()

        assert [row.status for row in end(connection, job, Outcome.CANCELLED)] == ["cancelled"]

        assert CompletedJob.objects.get().status == JobStatus.CANCELLED
        assert JobAttempt.objects.get().outcome == "cancelled"

    @pytest.mark.parametrize(
        "outcome", [Outcome.FAILED, Outcome.TIMEOUT, Outcome.SNOOZED, Outcome.RELEASED]
    )
    def test_a_requested_cancellation_wins_however_the_attempt_ends(self, outcome):
        job = factories.running_job(cancel_requested=True)

        assert [row.status for row in end(connection, job, outcome)] == ["cancelled"]

        assert CompletedJob.objects.get().status == JobStatus.CANCELLED
        assert JobAttempt.objects.get().outcome == "cancelled"

    def test_a_cancellation_that_is_just_being_requested_is_not_missed(self, connect, background):
        job = factories.running_job()
        canceller, finisher, observer = connect(), connect(), connect()
        with canceller.transaction():
            canceller.execute("UPDATE jobs_active SET cancel_requested = true")
            ending = background(end, finisher, job)
            wait_until_blocked(observer, finisher)

        assert [row.status for row in ending.result()] == ["cancelled"]
        assert not ActiveJob.objects.exists()

    def test_many_endings_of_all_kinds_are_recorded_at_once(self):
        outcomes = [Outcome.FAILED, Outcome.SNOOZED, Outcome.CANCELLED, Outcome.TIMEOUT]
        jobs = [factories.running_job() for _ in outcomes]
        endings = [
            UnsuccessfulEnding(id=job.id, fence_token=job.fence_token, outcome=outcome)
            for job, outcome in zip(jobs, outcomes, strict=True)
        ]

        rows = end_attempts(connection, endings[::-1], worker_id=WORKER, **BACKOFF)

        assert {row.id: row.status for row in rows} == dict(
            zip(
                [job.id for job in jobs],
                ["failed", "retryable", "cancelled", "failed"],
                strict=True,
            )
        )
        assert JobAttempt.objects.count() == 4

    def test_no_ending_is_no_error(self):
        assert end_attempts(connection, [], worker_id=WORKER, **BACKOFF) == []
