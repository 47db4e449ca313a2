"""The moving average of run times, and the prefetch that follows from it."""

from __future__ import annotations

from django_pgjobs.worker.capacity import (
    MAX_IN_FLIGHT,
    MAX_PREFETCH_WAIT,
    RunTime,
    prefetch_target,
)


def test_nothing_is_prefetched_while_the_run_time_is_unknown():
    assert prefetch_target(10, None) == 10


def test_slow_jobs_are_not_prefetched():
    assert prefetch_target(10, seconds=60.0) == 10
    assert prefetch_target(1000, seconds=MAX_PREFETCH_WAIT) == 1000


def test_about_75_milliseconds_of_fast_jobs_are_prefetched():
    assert prefetch_target(10, seconds=0.005) == 10 + 150


def test_the_number_in_flight_is_bounded():
    assert prefetch_target(10, seconds=0.0) == MAX_IN_FLIGHT
    assert prefetch_target(5000, seconds=0.0) == 5000


def test_the_average_follows_a_change_of_speed():
    run_time = RunTime()
    for _ in range(10):
        run_time.note(0.001)

    for _ in range(200):
        run_time.note(1.0)

    assert run_time.seconds > 0.9


def test_unfinished_runs_raise_the_average_at_once():
    run_time = RunTime()
    run_time.note_at_least(1.0)
    assert run_time.seconds == 1.0
    for _ in range(200):
        run_time.note(0.001)

    run_time.note_at_least(1.0)

    assert run_time.seconds == 1.0
    run_time.note_at_least(0.5)
    assert run_time.seconds == 1.0
