"""What a worker says about an attempt agrees with what it has stored."""

from __future__ import annotations

import logging
import threading
import traceback
from contextvars import ContextVar
from pathlib import Path

import pytest

import django_pgjobs
from django_pgjobs import operations
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.store.finish.finishing import Success, complete_jobs
from django_pgjobs.worker.attempts import AttemptsInFlight
from django_pgjobs.worker.capacity import PoolLoad
from tests import factories
from tests.factories import WORKER
from tests.fixtures.workers import PATIENCE, wait_until
from tests.worker.finishing import claim, write
from tests.worker.in_process import MOMENT, heard, wait_for_all, worker

__all__ = ["heard", "worker"]


def lines(caplog):
    return [(one.levelname, one.outcome) for one in caplog.records if hasattr(one, "outcome")]


def test_a_handler_sits_under_seven_frames(declare, worker):
    package = str(Path(django_pgjobs.__file__).parent)

    @declare(name="tests.reported")
    def handler():
        return sum(frame.filename.startswith(package) for frame in traceback.extract_stack())

    handler.enqueue()
    with worker():
        wait_for_all()

    assert 0 < CompletedJob.objects.get().result <= 7


@pytest.mark.parametrize("divisor", [1, 0], ids=["returns", "raises"])
def test_a_cancelled_handler_is_reported_as_cancelled(
    declare, worker, heard, caplog, *, settings, divisor
):
    settings.PGJOBS = settings.PGJOBS | {"POLL_INTERVAL": MOMENT / 4}

    @declare(name="tests.reported")
    def handler(context):
        operations.cancel([context.id])
        wait_until(lambda: context.is_cancelled, "the worker sees the cancellation")
        return 1 / divisor

    handler.enqueue()
    with worker():
        wait_for_all()

    assert heard == [("finished", "cancelled", False)]
    assert lines(caplog) == [("INFO", "cancelled")]


def test_a_cancellation_that_only_the_database_knows_is_no_death(declare, worker, caplog):
    @declare(name="tests.reported", discard_on=ValueError)
    def handler(context):
        operations.cancel([context.id])
        raise ValueError

    handler.enqueue()
    with worker():
        wait_for_all()

    assert lines(caplog) == [("INFO", "cancelled")]


def test_a_last_attempt_that_a_breaker_excuses_is_no_death(declare, worker, caplog):
    @declare(name="tests.reported", breaker="bank", max_attempts=2)
    def handler():
        operations.open_breaker("bank")
        raise ConnectionError

    handler.enqueue()
    ActiveJob.objects.update(attempt=1, claims=1)
    with worker():
        wait_until(lambda: lines(caplog), "the attempt is reported")

    assert lines(caplog) == [("WARNING", "failed")]


@pytest.mark.slow
def test_an_abandoned_handler_is_reported_once_even_if_it_returns(declare, worker, heard, caplog):
    release, threads = threading.Event(), []

    @declare(name="tests.reported", timeout=1, discard_on=Exception)
    def handler():
        threads.append(threading.current_thread())
        release.wait(PATIENCE)

    handler.enqueue()
    with worker():
        wait_until(lambda: len(heard) == 2, "the signals are sent")
        release.set()
        threads[0].join(PATIENCE)

    assert heard == [("finished", "timeout", False), ("failed", "timeout", False)]
    assert lines(caplog) == [("ERROR", "timeout")]


@pytest.mark.parametrize(
    ("attempts", "level", "outcome"), [(1, "ERROR", "lost"), (2, "INFO", "released")]
)
def test_a_shutdown_reports_what_it_interrupts(
    declare, worker, heard, caplog, *, attempts, level, outcome
):
    started = threading.Event()

    @declare(name="tests.reported", max_attempts=attempts)
    def handler():
        started.set()
        wait_until(lambda: False, "the handler is interrupted")

    handler.enqueue()
    with worker():
        assert started.wait(PATIENCE)

    wait_until(lambda: heard, "the signal is sent")
    assert heard == [("finished", outcome, attempts > 1)]
    assert lines(caplog) == [(level, outcome)]


def test_a_slow_log_delays_no_outcome_and_sees_the_variables_of_the_job(declare, worker):
    customer, release, seen = ContextVar("customer"), threading.Event(), []

    @declare(name="tests.reported")
    def handler(name):
        customer.set(name)

    def slow_filter(record):
        if hasattr(record, "outcome"):
            release.wait(2 * PATIENCE)
            seen.append(customer.get())
        return True

    logger = logging.getLogger("django_pgjobs.worker")
    logger.addFilter(slow_filter)
    try:
        with worker():
            for name in "ab":
                handler.enqueue(name=name)
                wait_for_all()
            release.set()
    finally:
        logger.removeFilter(slow_filter)

    assert seen == ["a", "b"]


def test_an_outcome_is_reported_although_the_response_to_its_write_was_lost(connection):
    factories.pending_job()
    attempt, reported = claim(connection), []
    attempt.report, success = reported.append, Success(*attempt.key, None)
    complete_jobs(connection, [success], worker_id=WORKER)

    write(AttemptsInFlight({"threads": PoolLoad(1)}), [(attempt, success)])

    assert [(job.status, job.outcome) for job in reported] == [("completed", "completed")]
