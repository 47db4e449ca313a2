"""A coroutine that a sync handler runs with ``async_to_sync()`` ends with its attempt."""

from __future__ import annotations

import asyncio
import threading
from contextvars import Context
from types import SimpleNamespace

import pytest
from asgiref.sync import async_to_sync

from django_pgjobs import operations
from django_pgjobs.handler.context import set_running_job
from django_pgjobs.models import CompletedJob, JobAttempt
from django_pgjobs.worker.pools.stuck_handlers import StuckHandlers
from django_pgjobs.worker.run.executors import track_executor_calls
from django_pgjobs.worker.run.stopping.leftovers import end_leftovers
from tests.fixtures.workers import PATIENCE, wait_until
from tests.worker.attempts import new_attempt
from tests.worker.in_process import wait_for_all, worker

__all__ = ["worker"]


class Messages:
    """Sends until it is released, in a task of its own."""

    def __init__(self):
        self.started, self.cancelled, self.released = (threading.Event() for _ in range(3))

    async def send_all(self):
        await asyncio.gather(self.send())
        return "sent"

    async def send(self):
        try:
            self.started.set()
            while not self.released.is_set():
                await asyncio.sleep(0.01)
        except asyncio.CancelledError:
            self.cancelled.set()
            raise


@pytest.fixture
def messages():
    yield (messages := Messages())
    messages.released.set()


@pytest.mark.slow
def test_a_timeout_ends_the_coroutine(declare, worker, messages):
    @declare(name="tests.notify", timeout=0.5, max_attempts=1)
    def notify():
        async_to_sync(messages.send_all)()

    notify.enqueue()
    with worker():
        assert wait_until(JobAttempt.objects.first, "it is recorded").outcome == "timeout"
        # On a busy machine, the timeout may pass before the call begins.
        assert not messages.started.is_set() or messages.cancelled.wait(PATIENCE)


@pytest.mark.slow
def test_a_force_stop_ends_only_its_own_coroutine(declare, worker, messages):
    others = Messages()

    @declare(name="tests.notify")
    def notify(*, is_stopped: bool):
        return async_to_sync((messages if is_stopped else others).send_all)()

    stopped, _ = notify.enqueue(is_stopped=True), notify.enqueue(is_stopped=False)
    with worker():
        try:
            assert messages.started.wait(PATIENCE)
            assert others.started.wait(PATIENCE)
            operations.force_stop(stopped)
            assert messages.cancelled.wait(PATIENCE)
        finally:
            others.released.set()
        wait_for_all()

    statuses = CompletedJob.objects.order_by("id").values_list("status", flat=True)
    assert list(statuses) == ["cancelled", "completed"]


@pytest.fixture
def attempt():
    track_executor_calls()
    return new_attempt(-1)


def call_in(attempt, function):
    """Return what ``async_to_sync(function)`` returns in a handler, or "cancelled"."""
    variables = Context()
    variables.run(set_running_job, attempt.handler_context)
    try:
        return variables.run(async_to_sync(function))
    except asyncio.CancelledError:
        return "cancelled"


def test_an_attempt_that_ends_as_the_loop_starts_ends_the_coroutine(
    attempt, messages, background, monkeypatch
):
    run = asyncio.run

    def run_late(coroutine):
        end_leftovers(attempt.handler_context)
        return run(coroutine)

    monkeypatch.setattr(asyncio, "run", run_late)

    assert background(call_in, attempt, messages.send_all).result(PATIENCE) == "cancelled"


@pytest.mark.parametrize("is_in_time", [True, False])
def test_cleanup_after_a_force_stop_has_the_grace_period(
    attempt, messages, background, is_in_time
):
    stuck = StuckHandlers({"threads": SimpleNamespace(size=1, stuck=0)}, bool, bool)
    end_leftovers(attempt.handler_context)
    result = background(call_in, attempt, messages.send_all)
    assert messages.started.wait(PATIENCE)

    if is_in_time:
        messages.released.set()
    else:
        stuck.halt_stopped(attempt)

    assert result.result(PATIENCE) == ("sent" if is_in_time else "cancelled")


@pytest.mark.slow
def test_an_async_handler_in_a_thread_may_await_its_cleanup(
    declare, worker, messages, settings, caplog
):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 600}
    cleanup = Messages()

    @declare(name="tests.notify", pool="threads")
    async def notify():
        try:
            await messages.send()
        finally:
            await cleanup.send()

    job = notify.enqueue()
    with worker():
        try:
            assert messages.started.wait(PATIENCE)
            operations.force_stop(job)
            assert cleanup.started.wait(PATIENCE)
            wait_until(lambda: "job force stopped" in caplog.text, "the worker has stopped it")
        finally:
            cleanup.released.set()

    assert "cancelled the tasks" not in caplog.text
    assert not cleanup.cancelled.is_set()
