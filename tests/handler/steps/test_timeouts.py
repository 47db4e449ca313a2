"""Steps near and after the timeout or the abort of their attempt."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from math import inf
from threading import Event
from types import SimpleNamespace

import pytest
from asgiref.sync import async_to_sync

from django_pgjobs import JobContext, get_job
from django_pgjobs.exceptions import JobTimeout, LeaseLost
from django_pgjobs.handler.context import start_timeouts
from django_pgjobs.handler.lifecycle import Lifecycle
from django_pgjobs.handler.steps import journal
from django_pgjobs.outcomes import Suspended
from django_pgjobs.testing import run_jobs
from tests.factories import running_job


@pytest.fixture
def context(tables):
    row = running_job()
    return JobContext(id=row.id, name=row.job_name, _fence_token=row.fence_token)


def time_out(context):
    context._expires_at = -inf


def test_no_step_begins_after_the_timeout(context):
    time_out(context)

    with pytest.raises(JobTimeout):
        context.step("a", pytest.fail)


@pytest.mark.parametrize("is_async", [False, True])
def test_a_step_that_returns_after_the_timeout_is_not_recorded(context, is_async):
    step = async_to_sync(context.astep) if is_async else context.step

    with pytest.raises(JobTimeout):
        step("a", lambda: time_out(context))

    assert get_job(context.id).steps() == {}


def test_a_job_that_keeps_partial_work_records_a_late_step(context):
    context._keeps_partial_work = True

    context.step("a", lambda: time_out(context))

    assert get_job(context.id).steps()["a"].status == "finished"


def test_the_longest_step_so_far_must_fit_the_time_left(db, declare, monkeypatch):
    durations = []
    monkeypatch.setattr(journal, "time", SimpleNamespace(perf_counter=lambda: sum(durations)))

    @declare(timeout="1 day")
    def handler(context: JobContext) -> None:
        context.step("slow", lambda: durations.append(3600))
        context.step("quick", lambda: start_timeouts(context, timedelta(hours=1)))
        context.step("last", int)

    job = handler.enqueue()
    run_jobs(max_jobs=1)

    assert list(job.steps()) == ["slow", "quick"]


def test_a_step_that_fails_after_the_timeout_is_not_retried(context):
    def call():
        time_out(context)
        raise ConnectionError

    with pytest.raises(ConnectionError):
        context.step("a", call, max_attempts=3)


def test_a_handler_is_shielded_only_inside_a_step(context):
    assert context.step("a", lambda: Lifecycle().must_defer_cancellation(context))
    assert not Lifecycle().must_defer_cancellation(context)


def test_an_abort_cancels_an_async_step_and_those_after_it(context):
    async def call():
        Lifecycle().abort(context)
        await asyncio.sleep(0)

    async def handler():
        for name, function in (("a", call), ("b", int)):
            with pytest.raises(asyncio.CancelledError):
                await context.astep(name, function)

    async_to_sync(handler)()

    assert get_job(context.id).steps() == {}


def test_a_cancellation_after_the_timeout_does_not_wait_for_the_step(context):
    async def handler():
        async def call():
            time_out(context)
            task.cancel()
            for _ in range(100):
                await asyncio.sleep(0)

        await asyncio.wait([task := asyncio.create_task(context.astep("a", call))])
        return task.cancelled()

    assert async_to_sync(handler)()


def test_a_step_needs_half_as_much_time_again_as_the_longest(context, monkeypatch):
    durations = []
    monkeypatch.setattr(journal, "time", SimpleNamespace(perf_counter=lambda: sum(durations)))
    context.step("slow", lambda: durations.append(3600))

    start_timeouts(context, timedelta(minutes=100))
    context.step("fits", int)

    start_timeouts(context, timedelta(minutes=80))
    with pytest.raises(Suspended):
        context.step("last", int)


def test_a_wait_begins_during_a_shutdown(context):
    context._stopping = Event()
    context._stopping.set()

    with pytest.raises(Suspended):
        context.sleep("pause", "1 hour")

    assert list(get_job(context.id).steps()) == ["pause"]


@pytest.mark.parametrize(
    ("claims", "act"),
    [
        (2, lambda context: context.step("a", pytest.fail)),
        (1, lambda context: context.sleep("a", 60)),
    ],
    ids=["step of a replay", "wait"],
)
def test_nothing_begins_after_the_lease_is_lost(context, claims, act):
    stale = JobContext(
        id=context.id, name=context.name, claims=claims, _fence_token=context._fence_token - 1
    )

    with pytest.raises(LeaseLost):
        act(stale)
