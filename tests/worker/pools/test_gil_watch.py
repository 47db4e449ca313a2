"""The worker names a job whose Python code slows the other threads."""

from __future__ import annotations

import hashlib
import sys
from contextlib import contextmanager
from threading import Event, Semaphore, Thread

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.worker.options import WorkerOptions
from django_pgjobs.worker.worker import Worker
from tests import factories
from tests.fixtures.workers import PATIENCE, wait_until

pytestmark = [
    pytest.mark.usefixtures("connection"),
    pytest.mark.skipif(not getattr(sys, "_is_gil_enabled", lambda: True)(), reason="no GIL"),
]


def compute(done):
    sum(number * number for number in range(10_000))


def wait(done):
    done.wait(PATIENCE)


def hash_in_c(done):
    hashlib.pbkdf2_hmac("sha256", b"", b"", 200_000)


@contextmanager
def running(*parts):
    """Run a job that repeats each part. Yield a function that does a minute of checks."""
    registry, done, started = Registry(), Event(), Semaphore(0)

    def add(part):
        def handler():
            started.release()
            while not done.is_set():
                part(done)

        registry.add(JobDefinition(name=f"tests.{part.__name__}", function=handler))
        factories.pending_job(job_name=f"tests.{part.__name__}")

    def check_often():
        for attempt in worker._database_workers[0].in_flight.all():
            attempt.started_at -= 1
        for _ in range(60):
            worker._pools.check_gil()

    for part in parts:
        add(part)
    options = WorkerOptions(
        queues=None, is_strict=False, concurrency=4, async_concurrency=1, settings=get_settings()
    )
    worker = Worker(options, registry)
    thread = Thread(target=worker.run)
    thread.start()
    try:
        assert all(started.acquire(timeout=PATIENCE) for _ in parts)
        yield check_often
    finally:
        done.set()
        worker.stop()
        thread.join(PATIENCE)


def named(caplog):
    return [record.args[0] for record in caplog.records if "GIL" in record.msg]


@pytest.mark.slow
def test_python_code_beside_other_jobs_is_named_once(caplog):
    with running(compute, wait) as check_often:
        wait_until(lambda: named(caplog), "the worker warns")
        check_often()

    assert named(caplog) == ["tests.compute"]


@pytest.mark.parametrize("parts", [(wait, hash_in_c), (compute,)])
def test_jobs_that_slow_no_others_are_not_named(caplog, parts):
    with running(*parts) as check_often:
        check_often()

    assert named(caplog) == []
