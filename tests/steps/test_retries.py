"""Whether and when a step with ``max_attempts`` is tried again."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.core.exceptions import ValidationError

from django_pgjobs import Backoff, Cancel, JobContext, Retry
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
    run_jobs()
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

    assert next_delay(failing(OSError(), backoff=Backoff(base="6h", cap="1d"))) == 3 * HOUR
