"""Prefetch: the number of jobs that a worker has room for."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest

from django_pgjobs.definitions.pools import ASYNC, PROCESSES, THREADS
from django_pgjobs.worker import capacity as capacity_module
from django_pgjobs.worker.attempts import AttemptsInFlight
from django_pgjobs.worker.capacity import (
    PREFETCH_SECONDS,
    SPARE,
    Capacity,
    PoolLoad,
    find_slow_surplus,
)


@pytest.fixture
def clock(monkeypatch):
    """Return a clock that a test moves: a list of one time in seconds."""
    now = [1000.0]
    monkeypatch.setattr(capacity_module, "monotonic", lambda: now[0])
    return now


SIZES = {THREADS: 10, ASYNC: 100}


def fast_load():
    load = PoolLoad(10)
    load.run_time.note(0.005)
    load.times.note([("job", 0.005)])
    return load


def test_a_pool_has_room_for_its_concurrency():
    load = PoolLoad(10)
    assert load.room == 10

    load.add(["job"] * 3)

    assert load.room == 7
    assert load.free == 7


def test_more_fast_jobs_are_claimed_when_half_the_prefetch_is_used():
    load = fast_load()

    load.add(["job"] * 90)
    assert load.room == 0
    load.remove([("job", 0.005)] * 6)

    assert load.room == 160 - 84
    assert load.free == 0


def test_prefetching_stops_when_jobs_take_longer_than_expected(clock):
    load = fast_load()
    load.add(["job"] * 10)
    assert load.room == 150

    clock[0] += PREFETCH_SECONDS + 0.001

    assert load.room == 0
    load.remove([("job", 0.005)] * 1)
    assert load.room == 160 - 9
    clock[0] += 60
    assert load.room == 160 - 9


def test_nothing_is_prefetched_behind_slots_that_are_all_spoken_for(clock):
    load = fast_load()
    load.add(["export"] * 9 + ["job"] * 15)
    assert load.room > 0

    load.add(["job"])

    assert (load.count_slots_held("export"), load.count_slots_held("job"), load.room) == (9, 1, 0)


def test_a_queue_has_room_as_its_own_pools_have():
    capacity = Capacity(
        SIZES, [("mail", ASYNC), ("reports", THREADS), ("both", ASYNC), ("both", THREADS)]
    )

    capacity.loads[THREADS].add(["job"] * 10)

    assert capacity.room("mail") == 100
    assert capacity.room("reports") == 0
    assert capacity.room("both") == 0
    assert capacity.free("both") == 0
    assert capacity.free("mail") == 100


def test_an_occasional_pool_limits_a_shared_queue_only_when_it_is_full():
    queues = [("both", THREADS), ("both", PROCESSES), ("cron", PROCESSES)]
    capacity = Capacity({THREADS: 10, PROCESSES: 2}, queues, occasional={PROCESSES})
    assert (capacity.room("both"), capacity.room("cron")) == (10, 2)

    capacity.loads[PROCESSES].add(["job"] * 2)

    assert (capacity.room("both"), capacity.room("cron")) == (0, 0)


def test_an_undeclared_queue_may_hold_jobs_for_any_pool():
    capacity = Capacity(SIZES, [("mail", ASYNC), ("reports", THREADS)])

    assert capacity.room("other") == 10


def test_a_pool_to_which_no_declared_job_goes_holds_up_nothing():
    capacity = Capacity({THREADS: 10, PROCESSES: 1}, [("mail", THREADS)])

    assert capacity.room("other") == 10


@pytest.mark.parametrize("is_draining", [False, True])
@pytest.mark.parametrize("full", [[], [THREADS], [ASYNC], [PROCESSES], [THREADS, ASYNC]])
@pytest.mark.parametrize("seconds", [None, 0.001])
def test_a_set_of_queues_has_room_as_each_of_them_has(clock, seconds, full, is_draining):
    capacity = Capacity(
        {THREADS: 10, ASYNC: 10, PROCESSES: 10},
        [("mail", ASYNC), ("reports", THREADS), ("both", ASYNC), ("both", THREADS)],
    )
    capacity.is_draining = is_draining
    for pool in full:
        capacity.loads[pool].run_time.seconds = seconds
        capacity.loads[pool].times.note([("job", seconds)])
        capacity.loads[pool].add(["job"] * 10)
    queues = frozenset({"mail", "reports", "both", "undeclared"})

    assert capacity.with_room(queues) == set(filter(capacity.room, queues))
    assert capacity.with_free_slots(queues) == set(filter(capacity.free, queues))


def test_a_wake_up_before_the_wait_is_not_lost():
    in_flight = AttemptsInFlight({})

    in_flight.wake_claimer()

    assert in_flight.wait_for(lambda: False, timeout=60) is False


def test_a_waiting_claimer_is_woken():
    in_flight = AttemptsInFlight({})
    waiting = threading.Thread(target=lambda: in_flight.wait_for(lambda: False, timeout=60))
    waiting.start()

    in_flight.wake_claimer()

    waiting.join(10)
    assert not waiting.is_alive()


@pytest.mark.parametrize(
    ("pool", "is_draining", "express_pool"),
    [(THREADS, False, SPARE), (THREADS, True, None), (ASYNC, False, None)],
)
def test_a_spare_thread_takes_only_threaded_jobs_and_none_in_a_drain(
    pool, is_draining, express_pool
):
    capacity = Capacity({pool: 1, SPARE: 1}, [])
    capacity.loads[pool].add(["job"])
    capacity.is_draining = is_draining

    assert capacity.find_express_pool(pool) == express_pool


def test_a_pool_that_must_not_prefetch_has_room_only_for_its_slots():
    load = Capacity(SIZES, [], prefetches=False).loads[THREADS]
    load.run_time.note(0.005)

    assert load.room == 10


def test_large_payloads_limit_the_prefetch_and_are_forgotten_gradually():
    load, rooms = fast_load(), []

    for size in (4 * 2**20, 0, 0):
        load.note_payloads(size)
        rooms.append(load.room)

    assert rooms == [14, 15, 17]


def test_a_prefetched_job_does_not_make_a_stalled_pool_look_busy(clock):
    load = fast_load()
    load.add(["job"] * 10)
    clock[0] += 1

    load.add(["job"])

    assert load.room == 0


def test_one_pool_with_more_jobs_than_slots_means_that_jobs_are_prefetched():
    capacity = Capacity(SIZES, [])
    capacity.loads[THREADS].add(["job"] * 10)
    assert not capacity.has_prefetched

    capacity.loads[THREADS].add(["job"])

    assert capacity.has_prefetched


def test_spare_threads_do_not_limit_a_worker_without_declared_jobs():
    assert Capacity({THREADS: 10, SPARE: 3}, []).room("default") == 10


def test_the_slots_of_a_queue_include_those_taken_in_each_pool_but_no_prefetch():
    capacity = Capacity(SIZES, [("both", THREADS), ("both", ASYNC)])
    capacity.loads[THREADS].add(["job"] * 12)
    capacity.loads[ASYNC].add(["fetch"] * 3)

    assert capacity.slots("both") == {"all": 13, "free": 0}


@pytest.mark.parametrize(
    ("names", "names_to_keep", "kept"),
    [("aba", "", 2), ("ababa", "b", 4), ("cc", "", 1)],
    ids=["each pool counts alone", "up to the last that stays", "always the first"],
)
def test_slow_jobs_without_a_slot_are_surplus(names, names_to_keep, kept):
    loads = {name: PoolLoad(1) for name in "abc"}
    loads["c"].add(["c"])
    jobs = [SimpleNamespace(job_name=name) for name in names]

    assert find_slow_surplus(jobs, loads, set(names_to_keep)) == jobs[kept:]
