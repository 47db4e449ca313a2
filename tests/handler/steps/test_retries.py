"""Whether and when a step with ``max_attempts`` is tried again."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.core.exceptions import ValidationError

from django_pgjobs import Backoff, Cancel, JobContext, Retry, Snooze
from django_pgjobs.exceptions import StepError
from django_pgjobs.testing import advance, run_jobs

pytestmark = pytest.mark.django_db

HOUR = timedelta(hours=1)


@pytest.fixture
def failing(declare):
    """Return a function that enqueues a job whose step always raises an error."""

    def enqueue(error, *, tries=3, backoff=lambda number, _: number * HOUR, **options):
        def call():
            raise error

        @declare(**options)
        async def handler(context: JobContext) -> None:
            await context.astep("call", call, max_attempts=tries, backoff=backoff)

        return handler.enqueue()

    return enqueue


def next_delay(job):
    run_jobs(max_jobs=1)
    step = job.steps()["call"]
    return step.deadline - step.finished_at


def test_the_backoff_function_gets_the_number_of_the_try(failing):
    job = failing(OSError())

    assert next_delay(job) == HOUR
    advance(HOUR)
    assert next_delay(job) == 2 * HOUR


def test_the_delay_of_retry_overrides_the_backoff(failing):
    assert next_delay(failing(Retry(delay=5 * HOUR))) == 5 * HOUR


def test_the_retry_on_of_the_job_applies(failing):
    assert next_delay(failing(ValidationError("no"), retry_on=ValidationError)) == HOUR


def test_cancel_is_not_retried(failing):
    job = failing(Cancel())

    run_jobs()

    assert job.status == "cancelled"


def test_a_redrive_restores_all_tries(failing):
    job = failing(OSError(), tries=2)
    advance(next_delay(job))
    run_jobs(raise_errors=False)

    assert job.redrive()
    assert next_delay(job) == HOUR


def test_a_step_needs_at_least_one_try(failing):
    failing(OSError(), tries=0)

    with pytest.raises(StepError, match="max_attempts"):
        run_jobs()


def test_the_bounds_of_the_backoff_apply(failing, monkeypatch):
    monkeypatch.setattr("random.random", lambda: 0.5)

    job = failing(OSError(), backoff=Backoff(base="6h", cap="10h"))

    assert next_delay(job) == 3 * HOUR
    advance(3 * HOUR)
    assert next_delay(job) == 5 * HOUR


def test_a_retry_without_a_delay_uses_the_backoff(failing):
    assert next_delay(failing(Retry())) == HOUR


@pytest.mark.parametrize(
    ("error", "backoff", "hours"),
    [(OSError(), None, 7), (OSError(), 0, 0), (Retry(delay=0), None, 0)],
)
def test_the_backoff_of_the_job_applies_unless_a_delay_is_given(declare, error, backoff, hours):
    def call():
        raise error

    @declare(backoff=7 * HOUR)
    def handler(context: JobContext) -> None:
        context.step("call", call, max_attempts=2, backoff=backoff)

    assert next_delay(handler.enqueue()) == hours * HOUR


def test_a_snooze_uses_no_try(failing):
    job = failing(Snooze(HOUR))

    assert [run.outcome for run in run_jobs()] == ["snoozed"]
    assert job.steps() == {}


def test_a_step_with_one_try_makes_its_job_dead(failing):
    job = failing(OSError(), tries=1)

    run_jobs(raise_errors=False)

    assert job.status == "dead"


@pytest.mark.parametrize(("reaction", "is_dead"), [(RuntimeError, True), (Retry, False)])
def test_only_retry_outlives_the_final_failure_of_a_step(declare, reaction, is_dead):
    @declare
    def handler(context: JobContext) -> None:
        try:
            context.step("call", lambda: 1 / 0, max_attempts=1)
        except ZeroDivisionError:
            raise reaction from None

    job = handler.enqueue()
    run_jobs(raise_errors=False, max_jobs=1)

    assert (job.status == "dead") is is_dead
