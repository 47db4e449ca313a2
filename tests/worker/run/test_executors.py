"""The calls that an interrupted attempt has queued in an executor."""

from __future__ import annotations

import asyncio
import os
import threading
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import suppress
from multiprocessing import get_context
from pathlib import Path

import pytest

from django_pgjobs import keep_partial_work, operations
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.models import CompletedJob
from tests.fixtures.workers import PATIENCE, wait_until
from tests.worker.in_process import worker

__all__ = ["worker"]

pytestmark = pytest.mark.slow


#: What all jobs can reach.
SHARED = {}


@pytest.fixture
def gate():
    yield (gate := threading.Event())
    gate.set()
    SHARED.clear()


@pytest.fixture
def busy(gate):
    """Return a shared executor whose only thread waits for the gate."""
    with ThreadPoolExecutor(1) as SHARED["executor"]:
        SHARED["executor"].submit(gate.wait)
        yield SHARED["executor"]
        gate.set()


def hang():
    while True:
        threading.Event().wait(0.02)


@pytest.mark.exhaustive
@pytest.mark.parametrize("ending", ["timeout", "async timeout", "force stop"])
def test_a_shared_executor_keeps_what_other_jobs_use(declare, worker, gate, busy, ending):
    ran, submitted, cancelled = [], threading.Event(), threading.Event()

    def submit():
        SHARED["cache"] = busy.submit(ran.append, "cached")
        busy.submit(ran.append, "own").add_done_callback(lambda future: cancelled.set())
        submitted.set()

    def pushes():
        submit()
        hang()

    async def apushes():
        submit()
        await asyncio.Event().wait()

    @declare(name="tests.other")
    def other():
        busy.submit(ran.append, "other")

    options = {"name": "tests.pushes", "timeout": "timeout" in ending and 1, "max_attempts": 1}
    handler = declare(**options)(apushes if "async" in ending else pushes)
    other.enqueue()
    with worker():
        wait_until(CompletedJob.objects.exists, "the other job has queued its call")
        job = handler.enqueue()
        assert submitted.wait(PATIENCE)
        if ending == "force stop":
            operations.force_stop(job)
        assert cancelled.wait(PATIENCE)
    gate.set()
    busy.shutdown()

    assert ran == ["other", "cached"]


@pytest.mark.exhaustive
def test_a_handler_that_waits_for_its_executor_is_freed(declare, worker, gate, settings):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 3}
    ran = []

    @declare(name="tests.pushes", timeout=0.5, max_attempts=1)
    def pushes():
        with ThreadPoolExecutor(1) as executor:
            executor.submit(gate.wait)
            executor.submit(ran.append, "late").add_done_callback(lambda future: gate.set())

    pushes.enqueue()
    with worker():
        ended = wait_until(CompletedJob.objects.first, "the job ends")
        assert gate.wait(PATIENCE)

    assert (ended.status, ran) == ("dead", [])


def test_a_job_that_keeps_its_partial_work_keeps_its_calls(declare, worker, gate, busy, settings):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 600}
    ran = []

    @declare(name="tests.pushes", timeout=0.3)
    def pushes():
        with suppress(JobTimeout):
            hang()
        busy.submit(ran.append, "kept")
        keep_partial_work()

    pushes.enqueue()
    with worker():
        ended = wait_until(CompletedJob.objects.first, "the job ends")
    gate.set()
    busy.shutdown()

    assert (ended.status, ran) == ("completed", ["kept"])


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_shared", [True, False])
def test_calls_in_processes_are_cancelled_or_killed(declare, worker, gate, tmp_path, is_shared):
    os.mkfifo(pipe := tmp_path / "pipe")
    submitted, cancelled = threading.Event(), []

    @declare(name="tests.pushes")
    def pushes():
        executor = ProcessPoolExecutor(1, get_context("spawn"))
        if is_shared:
            SHARED["executor"] = executor
        executor.submit(Path.read_bytes, pipe)
        # The executor takes the first few calls out of its queue in advance.
        last = [executor.submit(int) for _ in range(10)][-1]
        last.add_done_callback(lambda future: cancelled.append(future.cancelled()))
        submitted.set()
        hang()

    job = pushes.enqueue()
    with worker():
        assert submitted.wait(PATIENCE)
        operations.force_stop(job)
        wait_until(lambda: cancelled, "the last call ends")
    if is_shared:
        pipe.write_bytes(b"")
        SHARED["executor"].shutdown()

    assert cancelled == [is_shared]
