"""A passed deadline is final, and ends what the attempt has started."""

from __future__ import annotations

import asyncio
import logging
import time
from contextlib import suppress

import pytest

from django_pgjobs import Cancel, Retry, Snooze, keep_partial_work
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.handler.timeouts import has_timed_out
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db

#: Long enough for a handler to reach its first line on a busy machine.
TIMEOUT = 0.5


def hang():
    while True:
        time.sleep(0.01)


def forgiving(get_result):
    def middleware(context):
        with suppress(JobTimeout):
            return get_result(context)

    return middleware


@pytest.fixture
def outcome_of(declare):
    """Return a function that runs a handler with a timeout, and returns the outcome."""

    def outcome_of(handler, **options):
        declare(timeout=TIMEOUT, **options)(handler).enqueue()
        (run,) = run_jobs(raise_errors=False)
        return run.outcome

    return outcome_of


def swallow():
    with suppress(Exception):
        hang()


def swallow_in_chunk(jobs):
    swallow()


async def swallow_cancellation():
    with suppress(asyncio.CancelledError):
        await asyncio.Event().wait()


async def block(context):
    while not has_timed_out(context):
        pass


@pytest.mark.parametrize(
    ("handler", "options"),
    [
        (swallow, {}),
        (swallow, {"atomic": True}),
        (swallow_in_chunk, {"chunk": 2}),
        (swallow_cancellation, {}),
        (block, {}),
    ],
)
def test_a_handler_that_returns_late_times_out(outcome_of, handler, options):
    assert outcome_of(handler, **options) == "timeout"


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (Snooze(60), "snoozed"),
        (Retry(), "failed"),
        (Cancel(), "cancelled"),
        (KeyError(), "timeout"),
    ],
)
def test_only_a_chosen_outcome_replaces_the_timeout(outcome_of, answer, expected):
    def handler():
        swallow()
        raise answer

    assert outcome_of(handler) == expected


def test_a_handler_can_keep_its_partial_work(outcome_of):
    def handler():
        swallow()
        keep_partial_work()

    assert outcome_of(handler) == "completed"


def test_middleware_can_handle_a_timeout_that_the_handler_swallowed(outcome_of, settings):
    settings.PGJOBS = {"MIDDLEWARE": [f"{__name__}.forgiving"]}

    assert outcome_of(swallow) == "completed"


def test_a_timeout_waits_for_the_end_of_a_log_call(outcome_of):
    events = []

    class Slow(logging.Handler):
        def emit(self, record):
            events.append("begin")
            time.sleep(0.1)
            events.append("end")

    logger = logging.Logger("slow")
    logger.addHandler(Slow())

    def handler():
        while True:
            logger.info("row")

    assert outcome_of(handler) == "timeout"
    assert events[-1] == "end"


def test_a_lock_of_logging_is_released_after_a_timeout(outcome_of):
    log_handler = logging.Handler()

    def handler():
        log_handler.acquire()
        hang()

    outcome_of(handler)

    with pytest.raises(RuntimeError):
        log_handler.release()
