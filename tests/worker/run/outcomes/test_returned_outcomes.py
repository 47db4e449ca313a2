"""Retry, Snooze and Cancel count although they are returned, or get their delay first."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.contrib.auth.models import Group

from django_pgjobs import Cancel, JobContext, Retry, Snooze, get_job
from django_pgjobs.testing import advance, run_jobs

HOUR = timedelta(hours=1)

CASES = [
    (lambda: Retry(HOUR), "failed"),
    (lambda: Snooze(HOUR), "retryable"),
    (lambda: Cancel("no"), "cancelled"),
    (lambda: Retry, "failed"),
    (lambda: Snooze, "failed"),
    (lambda: Cancel, "cancelled"),
]


@pytest.mark.parametrize(("make", "status"), CASES, ids=[repr(make()) for make, _ in CASES])
def test_returning_is_like_raising(declare, db, make, status):
    @declare(backoff=HOUR, atomic=True)
    def atomic():
        Group.objects.create(name="undone")
        return make()

    @declare(backoff=HOUR)
    async def coroutine():
        return make()

    @declare(backoff=HOUR)
    def workflow(context: JobContext):
        context.step("a", make)

    @declare(backoff=HOUR, chunk=2)
    def member(jobs):
        jobs[0].complete(make())

    @declare(backoff=HOUR, chunk=2)
    def chunk(jobs):
        return make()

    jobs = [one.enqueue() for one in (atomic, coroutine, workflow, member, chunk)]
    run_jobs(raise_errors=False)

    assert [get_job(one.id).status for one in jobs] == [status] * 5
    assert not Group.objects.filter(name="undone")


def test_a_timedelta_is_the_delay(declare, db):
    @declare(backoff=1)
    def handler():
        raise Retry(HOUR)

    handler.enqueue()
    run_jobs(raise_errors=False)
    advance(HOUR / 2)
    assert not run_jobs(raise_errors=False)
    advance(HOUR)
    assert run_jobs(raise_errors=False)


def test_no_timedelta_is_refused_and_the_keyword_wins():
    assert Retry(-HOUR).delay == timedelta(0)
    assert Retry(HOUR * 2, delay=HOUR).delay == HOUR


@pytest.mark.parametrize("reason", [300, "5 minutes", "", "busy", OSError(), 10**30, float("nan")])
def test_a_reason_that_may_be_a_delay_is_reported(caplog, reason):
    assert Retry(reason).delay is None
    assert bool(caplog.records) == (reason in {300, "5 minutes"})


@pytest.mark.parametrize("is_async", [False, True])
def test_returning_retry_after_a_failed_step_runs_the_step_again(declare, db, is_async):
    divisors = [1, 0]

    def handler(context: JobContext):
        try:
            return context.step("a", lambda: 7 // divisors.pop())
        except ZeroDivisionError:
            return Retry(HOUR)

    async def ahandler(context: JobContext):
        try:
            return await context.astep("a", lambda: 7 // divisors.pop())
        except ZeroDivisionError:
            return Retry(HOUR)

    job = declare(ahandler if is_async else handler).enqueue()
    run_jobs(raise_errors=False)
    advance(HOUR)
    run_jobs(raise_errors=False)

    assert get_job(job.id).result == 7
