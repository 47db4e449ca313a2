"""What each kind of unsuccessful attempt leaves on its job for the next one."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish import resolve_attempts
from tests import factories
from tests.factories import WORKER, running_job
from tests.store import rows
from tests.store.calls import complete, end
from tests.store.rows import FUTURE, HOUR, PAST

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
        (Outcome.RELEASED, {}, {"prepaid": True, "outages": {"shutdown": 1}}),
    ],
)
def test_the_outcome_decides_whether_permits_and_free_retries_carry_over(outcome, values, meta):
    job = running_job(meta={"prepaid": True, "outages": {"shutdown": 1}})

    assert after(job, outcome, **values).meta == meta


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


def test_an_ordinary_failure_clears_the_suspicion_of_a_poison_pill():
    assert after(running_job(losses=2)).losses == 0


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
