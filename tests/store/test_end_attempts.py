"""What each kind of unsuccessful attempt leaves on its job for the next one."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob
from django_pgjobs.states import EXPECTED, EXPIRED, Outcome
from django_pgjobs.store.finish import Ending, end_attempts, resolve_attempts
from tests import factories
from tests.factories import WORKER, running_job
from tests.store import rows
from tests.store.calls import complete, end
from tests.store.rows import FUTURE, HOUR, PAST, select

pytestmark = pytest.mark.django_db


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
    ending = Ending(
        id=job.id, fence_token=job.fence_token, outcome=Outcome.FAILED, backoff_cap=timedelta(0)
    )

    end_attempts(
        connection, [ending], worker_id=WORKER, backoff_base=HOUR, backoff_cap=HOUR, now=FUTURE
    )

    assert ActiveJob.objects.get().scheduled_at == FUTURE


@pytest.mark.parametrize("fingerprint", [EXPECTED, EXPIRED])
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
