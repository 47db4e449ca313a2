"""The attempts that wait for a child process."""

from __future__ import annotations

import threading
from datetime import timedelta
from random import Random

import pytest

from django_pgjobs.definitions.registry import Registry
from django_pgjobs.handler.context import mark_cancelled, reported_progress
from django_pgjobs.states import SUSPECT_AFTER
from django_pgjobs.worker.capacity import RunTime
from django_pgjobs.worker.pools.processes import ProcessPool
from tests.fixtures.workers import wait_until
from tests.worker.attempts import new_attempt
from tests.worker.process_pool import OPTIONS
from tests.worker.watches import ManualWatch


@pytest.fixture
def watch():
    return ManualWatch()


@pytest.fixture
def resumed():
    return threading.Event()


@pytest.fixture
def pool(watch, resumed, monkeypatch):
    """Return a paused pool of two slots, which can't start a process."""
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE")
    pool = ProcessPool(
        2,
        options=OPTIONS,
        registry=Registry(),
        run_time=RunTime(),
        watch=watch,
        random=Random(1),
        may_start=resumed.wait,
    )
    yield pool
    resumed.set()
    pool.stop()


def test_only_attempts_beyond_the_free_slots_count_as_stalled(pool):
    pool.submit(attempts := [new_attempt(number) for number in range(4)])

    assert pool.remove_stalled(3600) == []
    assert pool.remove_stalled(0) == attempts[2:]
    assert pool.remove_stalled(0) == []


def test_a_drain_returns_each_waiting_attempt_once(pool):
    attempts = [new_attempt(losses=losses) for losses in (0, SUSPECT_AFTER, SUSPECT_AFTER)]
    pool.submit(attempts)

    assert pool.begin_drain() == attempts
    assert pool.begin_drain() == []


def test_a_suspect_behind_another_is_requeued_with_a_delay(pool, watch):
    first, second = (new_attempt(number, losses=SUSPECT_AFTER) for number in (1, 2))
    pool.submit([first])
    pool.submit([second])

    watch.ring(within=timedelta(minutes=1))

    assert first.outcome is None
    assert second.is_requeued
    assert second.outcome.delay >= timedelta(seconds=1)
    assert pool.begin_drain() == [first]


def test_a_job_is_requeued_with_a_delay_if_no_process_starts(pool, resumed):
    resumed.set()
    pool.submit([attempt := new_attempt()])

    ending = wait_until(lambda: attempt.outcome, "the attempt ends")

    assert (ending.outcome, ending.delay) == ("released", timedelta(seconds=15))
    assert pool.begin_drain() == []


def test_a_process_runs_the_waiting_jobs_in_order_and_is_told_to_stop_them(
    pool, resumed, monkeypatch
):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "tests.worker.child_settings")
    pool.size = 1
    cancelled = new_attempt(1, job_name="hang", payload='{"obeys": true}', losses=SUSPECT_AFTER)
    suspect = new_attempt(2, job_name="get_pid", losses=SUSPECT_AFTER)
    forced, last = (new_attempt(number, job_name="hang") for number in (3, 4))
    resumed.set()

    pool.submit([cancelled])
    wait_until(lambda: reported_progress(cancelled.context), "the first suspect runs")
    wait_until(lambda: "in hang" in pool.inspect(cancelled).stack, "its stack is shown")
    pool.submit([suspect])
    assert pool.is_busy
    assert pool.remove_stalled(0) == []
    mark_cancelled(cancelled.context)
    pool.interrupt(cancelled)
    wait_until(lambda: suspect.has_ended, "the second suspect has run")
    assert cancelled.outcome.outcome == suspect.outcome.outcome == "completed"

    pool.submit([forced, last])
    progress = wait_until(lambda: reported_progress(forced.context), "the next job runs")
    assert pool.remove_stalled(0) == [last]
    pool.begin_drain()
    wait_until(lambda: progress.latest[0], "the handler sees the shutdown")
    pool.force_stop(forced)
    wait_until(lambda: forced.is_requeued, "its process is killed")


def test_an_express_attempt_goes_ahead_of_the_waiting_ones(pool):
    usual, express = new_attempt(1), new_attempt(2)
    express.is_express = True

    pool.submit([usual, express])

    assert pool.begin_drain() == [express, usual]
