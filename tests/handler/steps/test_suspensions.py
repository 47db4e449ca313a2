"""A suspension is not a snooze: limits, breakers and rescheduling."""

from __future__ import annotations

import asyncio
from datetime import timedelta

import pytest
from django.db import connections

from django_pgjobs import (
    Breaker,
    Cancel,
    JobContext,
    Limit,
    Retry,
    RetryBudget,
    Snooze,
    operations,
)
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations.actions.forecasts import forecast_reschedule
from django_pgjobs.states import Outcome
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop
from tests.worker.turns import Turns, registry_of


@pytest.fixture
def payment(db, declare):
    @declare(limits=Limit("bank", per_day=10, cost="amount"))
    def payment(context: JobContext, amount: int) -> None:
        if then := context.receive("approval").value:
            raise {"retry": Retry, "snooze": Snooze}[then](delay=1)

    return payment


def test_a_rate_limit_charges_a_workflow_once(payment):
    job = payment.enqueue(6)
    run_jobs()
    too_large = payment.enqueue(5)
    run_jobs()

    job.send("approval")
    run_jobs()

    assert (job.status, too_large.status) == ("completed", "blocked")
    too_large.cancel()
    payment.enqueue(4)
    assert len(run_jobs()) == 1


@pytest.mark.parametrize("then", ["retry", "snooze"])
def test_a_retry_or_a_snooze_is_charged_again(payment, then):
    job = payment.enqueue(6)
    run_jobs()
    job.send("approval", then)
    assert len(run_jobs(raise_errors=False)) == 1

    advance(2)
    run_jobs()

    assert job.status == "blocked"


def test_a_resumed_workflow_waits_for_concurrency_but_not_for_the_rate(connection, tables):
    worker = Turns(connection, registry_of(limits=(Limit("bank", concurrency=1, per_day=2),)))
    job, _, _ = (noop.enqueue() for _ in range(3))
    (first,) = worker.begin()
    worker.fail(first, outcome=Outcome.SNOOZED, delay=timedelta(hours=1), is_suspension=True)
    (second,) = worker.begin()
    operations.reschedule(job)
    assert worker.begin() == []

    worker.end(second)

    assert [one.id for one in worker.begin()] == [job.id]


@pytest.mark.parametrize("delay", [0, 3_600])
def test_rescheduling_skips_a_waiting_workflow(payment, delay):
    job = payment.enqueue(1)
    run_jobs()
    before = ActiveJob.objects.values().get()

    assert list(dict(forecast_reschedule([[job.id]]).skips)) == [job.id]
    assert operations.reschedule(job, delay=delay).skipped == [job.id]
    assert ActiveJob.objects.values().get() == before


def add_up(results):
    return sum(one for one in results if not isinstance(one, Exception))


def give_up(results):
    return 3 if results == [1, 2] else Cancel()


def raise_group(results):
    if errors := [one for one in results if isinstance(one, BaseException)]:
        raise BaseExceptionGroup("unpaid", [*errors, ValueError()])
    return 3


@pytest.mark.parametrize("react", [add_up, give_up, raise_group])
def test_a_suspension_wins_over_an_error_that_follows_it(db, declare, react):
    divisors = [1, 0]

    @declare(max_attempts=1)
    async def handler(context: JobContext) -> int:
        first = context.astep("a", lambda: 1 // divisors.pop(), max_attempts=2, backoff=3_600)
        second = context.astep("b", lambda: 2)
        return react(await asyncio.gather(first, second, return_exceptions=True))

    job = handler.enqueue()
    run_jobs()
    advance(3_600)
    run_jobs()

    assert job.result == 3


def test_a_suspension_wins_over_an_error_in_a_finally_block(db, declare):
    @declare(max_attempts=1)
    def handler(context: JobContext) -> None:
        try:
            answer = context.receive("answer")
        finally:
            assert answer

    handler.enqueue()

    assert [run.outcome for run in run_jobs()] == ["snoozed"]


def test_a_failure_wins_over_a_wait_that_suspends_during_the_cleanup(db, declare):
    @declare(max_attempts=1)
    async def handler(context: JobContext) -> None:
        wait = asyncio.create_task(context.areceive("never"))
        try:
            await asyncio.gather(wait, context.astep("pay", lambda: 1 / 0))
        finally:
            await asyncio.wait([wait])

    job = handler.enqueue()
    run_jobs(raise_errors=False)

    assert job.status == "dead"


def counted():
    """Return the successes and failures of the breaker, and of the retry budget."""
    with connections["default"].cursor() as cursor:
        cursor.execute("SELECT sum(successes), sum(failures) FROM outcome_counts GROUP BY subject")
        return cursor.fetchall()


@pytest.mark.parametrize("policy", [{}, {"max_attempts": 2}])
def test_steps_count_for_breakers_and_budgets_but_waits_do_not(db, declare, policy):
    @declare(breaker=Breaker("bank"), retry_budget=RetryBudget())
    def handler(context: JobContext) -> None:
        context.step("submit", int)
        context.receive("first")
        context.receive("second")
        context.step("check", int)
        context.step("settle", lambda: 1 / 0, **policy)

    job = handler.enqueue()
    for name in ("first", "second"):
        run_jobs()
        assert counted() == [(1, 0)] * 2
        job.send(name)
    run_jobs(raise_errors=False)

    assert counted() == [(2, 1)] * 2
    assert "prepaid" not in ActiveJob.objects.get().meta
