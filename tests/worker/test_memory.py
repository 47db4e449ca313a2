"""A worker's memory follows its concurrency, however slow its log or its database is."""

from __future__ import annotations

import gc
import logging
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from django_pgjobs import enqueue_many
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.worker.capacity import PoolLoad
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from tests.fixtures.workers import PATIENCE
from tests.worker.attempts import attempt_of
from tests.worker.in_process import MOMENT, wait_for_all, worker
from tests.worker.running import run_attempt

__all__ = ["worker"]


class Upload:
    def __init__(self, alive):
        alive.add(self)


@contextmanager
def log_that_calls(before):
    """Yield the ids of the jobs that are logged as dead. Keeps no record, and so no traceback."""
    deaths = []

    def note(record):
        if hasattr(record, "outcome"):
            before()
            if record.levelno == logging.ERROR:
                deaths.append(record.job_id)
        return False

    logger = logging.getLogger("django_pgjobs.worker")
    logger.addFilter(note)
    try:
        yield deaths
    finally:
        logger.removeFilter(note)


@pytest.mark.exhaustive
@pytest.mark.parametrize("pool", ["threads", "async"])
def test_failures_wait_for_a_slow_log(connection, declare, worker, pool):
    started, unlogged = [], []

    def fail():
        started.append(None)
        unlogged.append(len(started) - len(deaths))
        raise ValueError

    async def afail():
        fail()

    handler = declare(name="tests.fails", max_attempts=1)(afail if pool == "async" else fail)
    enqueue_many(handler.prepare() for _ in range(80))
    with log_that_calls(lambda: connection.execute("SELECT pg_sleep(0.02)")) as deaths, worker():
        wait_for_all()

    assert max(unlogged) <= 25
    assert len(set(deaths)) == 80


@pytest.mark.slow
def test_a_hung_log_stops_no_work_holds_few_jobs_and_loses_no_death(declare, worker):
    alive, release = weakref.WeakSet(), threading.Event()

    @declare(name="tests.fails", max_attempts=1)
    def handler():
        raise ValueError(Upload(alive))

    enqueue_many(handler.prepare() for _ in range(100))
    with log_that_calls(lambda: release.wait(2 * PATIENCE)) as deaths, worker():
        wait_for_all()
        held = len(alive)
        release.set()

    assert held <= 25
    assert len(set(deaths)) == 100


def test_errors_in_reference_cycles_are_collected(declare, worker):
    alive, thresholds = weakref.WeakSet(), gc.get_threshold()

    @declare(name="tests.fails", max_attempts=1)
    def handler():
        error = ValueError(Upload(alive))
        raise error

    enqueue_many(handler.prepare() for _ in range(60))
    gc.set_threshold(10**9)
    try:
        with log_that_calls(lambda: None), worker():
            wait_for_all()
        assert len(alive) < 60
    finally:
        gc.set_threshold(*thresholds)


def test_a_timeout_that_is_no_longer_needed_holds_no_job():
    def handler():
        pass

    registry, watch = Registry(), DeadlineWatch()
    registry.add(JobDefinition(name="tests.job", function=handler, timeout=1000 * MOMENT))
    attempt = attempt_of()
    context = weakref.ref(attempt.context)
    # In this thread, pytest-django would block the cleanup of an earlier test's connection, and
    # pytest would keep the logged traceback, whose frames hold the job.
    with ThreadPoolExecutor(1) as executor:
        executor.submit(run_attempt, attempt, registry, watch).result()
    del attempt
    gc.collect()
    watch.stop()

    assert context() is None


@pytest.mark.parametrize(("size", "room"), [(100, 2000), (2**20, 26), (2**30, 10)])
def test_fewer_jobs_are_prefetched_if_their_arguments_are_large(size, room):
    load = PoolLoad(10, payload_bytes=size)
    load.run_time.note(1e-6)

    assert load.room == room
