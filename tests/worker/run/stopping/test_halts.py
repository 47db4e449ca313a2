"""After the grace period, a handler that catches its interruption no longer keeps running."""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress

import pytest
from asgiref.sync import sync_to_async

from django_pgjobs import keep_partial_work, operations
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.models import CompletedJob, JobAttempt
from tests.fixtures.workers import PATIENCE, wait_until
from tests.worker.in_process import worker

__all__ = ["worker"]

pytestmark = pytest.mark.slow


class Rows:
    """An endless loop over rows, which goes on after an error."""

    def __init__(self):
        self.caught = Exception
        self.started, self.ended, self.released = (threading.Event() for _ in range(3))

    def run(self):
        try:
            self.loop()
        finally:
            self.ended.set()

    def loop(self):
        while not self.released.is_set():
            try:
                self.started.set()
                threading.Event().wait(0.02)
            except self.caught:
                continue

    async def arun(self):
        try:
            while not self.released.is_set():
                with suppress(self.caught, asyncio.CancelledError):
                    self.started.set()
                    await asyncio.sleep(0.02)
        finally:
            self.ended.set()


@pytest.fixture
def rows():
    yield (rows := Rows())
    rows.released.set()


def shapes(rows):  # noqa: C901
    def plain():
        rows.run()

    def step(context):
        context.step("rows", rows.run)

    def chunk(jobs):
        rows.run()

    async def coroutine():
        await rows.arun()

    async def async_step(context):
        await context.astep("rows", rows.arun)

    async def blocking():
        rows.run()

    async def orm_thread():
        await sync_to_async(rows.run)()

    async def executor():
        await asyncio.to_thread(rows.run)

    return locals()


@pytest.mark.parametrize(
    ("shape", "options", "caught"),
    [
        ("plain", {}, Exception),
        ("plain", {}, BaseException),
        ("coroutine", {}, BaseException),
        ("orm_thread", {}, Exception),
        *(
            pytest.param(shape, options, Exception, marks=pytest.mark.exhaustive)
            for shape, options in [
                ("step", {}),
                ("async_step", {}),
                ("chunk", {"chunk": 2}),
                ("blocking", {}),
                ("executor", {}),
                *(
                    (shape, {"pool": "threads"})
                    for shape in ("coroutine", "orm_thread", "executor")
                ),
            ]
        ),
    ],
)
def test_a_swallowed_timeout_ends_the_handler(declare, worker, rows, *, shape, options, caught):
    rows.caught = caught
    declare(name="tests.rows", timeout=0.5, **options)(shapes(rows)[shape]).enqueue()

    with worker():
        assert wait_until(JobAttempt.objects.first, "it is recorded").outcome == "timeout"
        # On a busy machine, the timeout may pass before a step begins.
        assert not rows.started.is_set() or rows.ended.wait(PATIENCE)
        rows.released.set()


@pytest.mark.parametrize(
    "shape",
    [
        "plain",
        *(pytest.param(one, marks=pytest.mark.exhaustive) for one in ("coroutine", "orm_thread")),
    ],
)
def test_a_swallowed_force_stop_ends_the_handler(declare, worker, rows, shape):
    job = declare(name="tests.rows")(shapes(rows)[shape]).enqueue()

    with worker():
        assert rows.started.wait(PATIENCE)
        operations.force_stop(job)
        assert rows.ended.wait(PATIENCE)


@pytest.mark.parametrize("timeout", [0.3, False], ids=["timeout", "force stop"])
def test_a_handler_can_clean_up_within_the_grace_period(declare, worker, rows, settings, timeout):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 600}
    rows.caught, cleaned = (), threading.Event()

    @declare(name="tests.rows", timeout=timeout)
    def handler():
        try:
            rows.run()
        except JobTimeout:
            rows.released.wait(0.3)
            keep_partial_work()
            cleaned.set()

    job = handler.enqueue()
    with worker():
        assert rows.started.wait(PATIENCE)
        if not timeout:
            operations.force_stop(job)
        assert cleaned.wait(PATIENCE)
        ended = wait_until(CompletedJob.objects.first, "the job ends")

    assert ended.status == ("completed" if timeout else "cancelled")


def test_a_retry_waits_for_the_call_that_timed_out(declare, worker, settings):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 600}
    retried, overlaps = threading.Event(), []

    @declare(name="tests.rows", timeout=0.5, backoff=0.001)
    async def handler(context):
        if context.attempt > 1:
            retried.set()
        else:
            await asyncio.to_thread(lambda: overlaps.append(retried.wait(2)))

    handler.enqueue()
    with worker():
        assert retried.wait(PATIENCE)

    assert not any(overlaps)
