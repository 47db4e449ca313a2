"""The guarantees that all pools give."""

from __future__ import annotations

import threading
from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from django_pgjobs import JobContext
from django_pgjobs.handler.context import mark_cancelled
from django_pgjobs.worker.attempts import Attempt
from django_pgjobs.worker.pools.pool import PoolGroup
from django_pgjobs.worker.pools.threads import ThreadPool
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from tests.fixtures.workers import wait_until

PATIENCE = 30


@pytest.fixture
def gates():
    """Open every gate at the end, so that no thread is left behind."""
    gates = {}
    yield gates
    for gate in gates.values():
        gate.set()


@pytest.fixture
def pool(gates):
    """Return a pool of one thread, whose handlers wait for the gate of their number."""
    begun = threading.Semaphore(0)

    def work(attempt):
        begun.release()
        gates[attempt.number].wait(PATIENCE)
        attempt.ended.set()

    pool = ThreadPool(1, work)
    pool.begun = begun
    pool.start()
    yield pool
    pool.stop()


@pytest.fixture
def attempts(gates):
    """Return two attempts and make their gates."""
    gates.update({number: threading.Event() for number in (1, 2)})
    return [
        SimpleNamespace(number=number, is_express=False, ended=threading.Event())
        for number in (1, 2)
    ]


def test_a_drain_returns_the_unstarted_attempts(pool, attempts, gates):
    pool.submit(attempts)
    assert pool.begun.acquire(timeout=PATIENCE)

    assert pool.begin_drain() == [attempts[1]]
    assert pool.is_busy
    gates[1].set()

    assert attempts[0].ended.wait(PATIENCE)


def test_an_express_attempt_goes_ahead_of_the_waiting_ones(pool, attempts, gates):
    pool.submit(attempts)
    assert pool.begun.acquire(timeout=PATIENCE)

    pool.submit([express := SimpleNamespace(is_express=True)])

    assert pool.begin_drain() == [express, attempts[1]]


def test_stalled_attempts_can_be_removed(pool, attempts, gates):
    pool.submit(attempts)
    assert pool.begun.acquire(timeout=PATIENCE)

    # One has just started.
    assert pool.remove_stalled(PATIENCE) == []
    assert pool.remove_stalled(0) == [attempts[1]]
    assert pool.remove_stalled(0) == []
    gates[1].set()

    assert attempts[0].ended.wait(PATIENCE)


def test_attempts_with_a_free_slot_are_not_removed(pool, attempts, gates):
    pool.submit(attempts[:1])
    assert pool.begun.acquire(timeout=PATIENCE)
    pool.abandon(attempts[0])

    pool.submit(attempts[1:])

    assert pool.remove_stalled(0) == []
    assert pool.begun.acquire(timeout=PATIENCE)
    gates[2].set()
    assert attempts[1].ended.wait(PATIENCE)


def test_an_abandoned_thread_takes_no_slot_from_the_waiting_attempts():
    started, gate, answers = threading.Event(), threading.Event(), [True]

    def work(attempt):
        started.set()
        gate.wait(PATIENCE)

    pool = ThreadPool(1, work, lambda timeout: answers.pop() if answers else gate.wait(timeout))
    pool.submit(attempts := [attempt_in("threads") for _ in range(3)])
    pool.start()
    try:
        assert started.wait(PATIENCE)
        pool.abandon(attempts[0])

        assert pool.remove_stalled(0) == [attempts[2]]
        assert pool.begin_drain() == [attempts[1]]
    finally:
        gate.set()
        pool.stop()


def test_an_abandoned_thread_is_replaced(pool, attempts, gates):
    pool.submit(attempts)
    assert pool.begun.acquire(timeout=PATIENCE)

    stack = pool.abandon(attempts[0])

    assert "gates[attempt.number].wait" in stack
    assert pool.begun.acquire(timeout=PATIENCE)
    gates[2].set()
    assert attempts[1].ended.wait(PATIENCE)
    assert not attempts[0].ended.is_set()
    assert pool.abandon(attempts[0]) is None
    assert pool.stuck == 1


def test_an_abandoned_thread_takes_no_more_attempts(pool, attempts, gates):
    pool.submit(attempts[:1])
    assert pool.begun.acquire(timeout=PATIENCE)
    pool.abandon(attempts[0])

    gates[1].set()
    assert attempts[0].ended.wait(PATIENCE)
    pool.submit(attempts[1:])

    assert pool.begun.acquire(timeout=PATIENCE)
    # The thread is counted until it exits, shortly after its attempt has ended.
    wait_until(lambda: pool.stuck == 0, "the abandoned thread has exited")
    assert not pool.begun.acquire(blocking=False)


def test_a_finished_attempt_cannot_be_abandoned(pool, attempts, gates):
    gates[1].set()
    pool.submit(attempts[:1])
    assert attempts[0].ended.wait(PATIENCE)
    pool.submit(attempts[1:])
    assert pool.begun.acquire(timeout=PATIENCE)
    assert pool.begun.acquire(timeout=PATIENCE)

    assert pool.abandon(attempts[0]) is None
    assert pool.stuck == 0


class TestPoolGroup:
    """All pools as one."""

    def test_each_attempt_goes_to_the_pool_it_names_in_order(self):
        one, two = Recorder(), Recorder()
        group = PoolGroup({"one": one, "two": two}, DeadlineWatch())
        attempts = [attempt_in(name) for name in ("two", "one", "two")]

        group.submit(attempts)

        assert one.waiting == [attempts[1]]
        assert two.waiting == [attempts[0], attempts[2]]
        assert group.begin_drain() == [attempts[1], attempts[0], attempts[2]]

    def test_an_interrupt_goes_only_to_the_pool_of_the_attempt(self):
        one, two = Recorder(), Recorder()
        attempt = attempt_in("two")

        PoolGroup({"one": one, "two": two}, DeadlineWatch()).interrupt(attempt)

        assert (one.interrupted, two.interrupted) == ([], [attempt])

    def test_a_chunk_is_interrupted_only_when_all_its_jobs_are_cancelled(self):
        pool = Recorder()
        group = PoolGroup({"one": pool}, DeadlineWatch())
        first, second = chunk = [attempt_in("one"), attempt_in("one")]
        first.chunk = second.chunk = chunk
        group.submit([first])

        mark_cancelled(second.context)
        group.interrupt(second)
        assert pool.interrupted == []

        mark_cancelled(first.context)
        group.interrupt(second)
        assert pool.interrupted == [first]
        assert group.begin_drain() == chunk


def attempt_in(pool):
    return Attempt(None, JobContext(id=1, name="n"), pool)


class Recorder:
    """A pool that runs nothing."""

    def __init__(self):
        self.waiting = []
        self.interrupted = []

    def submit(self, attempts):
        self.waiting.extend(attempts)

    def begin_drain(self):
        return self.waiting

    def interrupt(self, attempt):
        self.interrupted.append(attempt)


def test_a_paused_pool_starts_no_attempt():
    answers, left = [True, False, False], SimpleQueue()
    pool = ThreadPool(
        1, lambda attempt: left.put(len(answers)), lambda timeout: not answers or answers.pop()
    )
    pool.submit([attempt_in("threads")])

    pool.start()
    pool.stop()

    assert left.get(timeout=PATIENCE) == 0
