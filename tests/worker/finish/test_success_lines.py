"""Our own stderr handler counts the successes over its limit. Nothing else misses any."""

from __future__ import annotations

import io
import logging
import re
import sys
from types import ModuleType

import pytest

from django_pgjobs import enqueue_many
from django_pgjobs.definitions.registry import registry
from django_pgjobs.utils.terminal import find_stderr_handler, log_to_stderr
from django_pgjobs.worker.finish import reports, success_lines
from django_pgjobs.worker.run.log_capture import LogCapture
from tests.acceptance.jobs import quick
from tests.fixtures.workers import wait_until
from tests.worker.in_process import die, heard, wait_for_all, worker

__all__ = ["heard", "worker"]

HOUR = 3600
LOGGER = logging.getLogger("django_pgjobs.worker")


def count_successes(text):
    """Return how many successes have a line, and how many were only counted."""
    counts = re.findall(r"INFO more jobs completed: count=(\d+)", text)
    return text.count("INFO job completed: "), sum(map(int, counts))


@pytest.fixture
def stderr(monkeypatch, worker):
    """Return what our handler prints, with a period that outlasts the test."""
    package = logging.getLogger("django_pgjobs")
    monkeypatch.setattr(package, "handlers", [])
    # A root without pytest's handlers.
    monkeypatch.setattr(package, "parent", logging.RootLogger(logging.WARNING))
    monkeypatch.setattr(package, "level", logging.INFO)
    monkeypatch.setattr(success_lines, "PERIOD", HOUR)
    monkeypatch.setattr(reports, "PERIOD", HOUR)
    monkeypatch.delitem(sys.modules, "sentry_sdk", raising=False)
    log_to_stderr()
    success_lines.limit_success_lines()
    find_stderr_handler().setStream(stream := io.StringIO())
    package.parent.addHandler(LogCapture(registry, "all"))
    return stream.getvalue


@pytest.fixture
def backlog(declare, connection):
    @declare(name="tests.counted", discard_on=ValueError)
    def handler(fails=False):
        if fails:
            die()

    enqueue_many([handler.prepare()] * 60)
    return handler


@pytest.fixture
def built(monkeypatch):
    """Return the outcome of each record that is built."""
    outcomes = []
    call_handlers = LOGGER.callHandlers

    def note(record):
        if hasattr(record, "outcome"):
            outcomes.append(record.outcome)
        call_handlers(record)

    monkeypatch.setitem(vars(LOGGER), "callHandlers", note)
    return outcomes


def test_it_prints_fifty_successes_every_failure_and_a_last_count(
    backlog, worker, *, stderr, built, heard
):
    with worker():
        wait_for_all()
        backlog.enqueue(fails=True)
        wait_for_all()

    assert count_successes(stderr()) == (50, 10)
    assert stderr().count("ERROR job failed: ") == 1
    assert built == ["completed"] * 50 + ["failed"]
    assert heard.count(("finished", "completed", False)) == 60


def test_an_idle_worker_prints_its_count(backlog, worker, stderr, monkeypatch):
    monkeypatch.setattr(reports, "PERIOD", 0.05)

    with worker():
        wait_for_all()
        # This line starts the short wait again, which a slow backlog may have outlasted.
        backlog.enqueue(fails=True)

        wait_until(lambda: count_successes(stderr()) == (50, 10), "the count is printed")


def test_the_next_period_prints_the_count_and_then_lines_again(stderr, monkeypatch, caplog):
    monkeypatch.setattr(LOGGER, "handlers", [caplog.handler])
    for now, jobs in ((0, 52), (HOUR, 1)):
        monkeypatch.setattr(success_lines, "monotonic", lambda now=now: now)
        for _ in range(jobs):
            LOGGER.info("job completed: ", extra={"outcome": "completed"})

    *_, count, line = stderr().splitlines()
    assert (count_successes(count), count_successes(line)) == ((0, 2), (1, 0))


@pytest.mark.parametrize("reader", ["handler", "root handler", "filter", "Sentry"])
def test_other_readers_miss_nothing(
    backlog, worker, *, stderr, built, caplog, monkeypatch, reader
):
    if reader == "handler":
        monkeypatch.setattr(LOGGER, "handlers", [caplog.handler])
    elif reader == "root handler":
        LOGGER.parent.parent.addHandler(caplog.handler)
    elif reader == "filter":
        monkeypatch.setattr(LOGGER, "filters", [*LOGGER.filters, lambda record: True])
    else:
        monkeypatch.setitem(sys.modules, "sentry_sdk", ModuleType("sentry_sdk"))

    with worker():
        wait_for_all()

    assert built == ["completed"] * 60
    assert count_successes(stderr()) == (50, 10)
    assert "more jobs" not in caplog.text


@pytest.mark.exhaustive
@pytest.mark.usefixtures("start_mode")
@pytest.mark.parametrize("verbosity", [1, 2])
def test_supervised_workers_follow_the_verbosity(processes, verbosity):
    processes.environment["DJANGO_SETTINGS_MODULE"] = "tests.worker.finish.default_log_settings"
    enqueue_many([quick.prepare()] * 400)

    supervisor = processes.worker("--processes=2", f"--verbosity={verbosity}")
    processes.wait_until_empty()
    supervisor.popen.terminate()

    assert supervisor.wait() == 0
    printed, counted = count_successes(supervisor.output())
    assert printed + counted == 400
    assert verbosity == 1 or counted == 0
