"""The attempts that wait for a child process."""

from __future__ import annotations

import threading
from datetime import timedelta
from random import Random

import pytest

from django_pgjobs.definitions.registry import Registry
from django_pgjobs.states import SUSPECT_AFTER
from django_pgjobs.worker.capacity import RunTime
from django_pgjobs.worker.pools.processes import ProcessPool
from tests.fix_workers import wait_until
from tests.worker.test_attempts import new_attempt
from tests.worker.test_process_runner import OPTIONS
from tests.worker.test_timers import ManualWatch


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
