"""A ``sync_to_async`` call that outlives its job doesn't block other async jobs."""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress
from queue import SimpleQueue

import pytest
from asgiref.sync import sync_to_async
from django.db import connection
from django.dispatch import Signal

from django_pgjobs import signals
from django_pgjobs.handler.context import mark_cancelled
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish.finishing import Success
from django_pgjobs.worker.pools import orm_threads
from django_pgjobs.worker.run.connections.cleanup import QueryMonitor
from django_pgjobs.worker.run.outcomes import end_attempt
from tests.fixtures.workers import wait_until
from tests.worker.event_loop import PATIENCE, Loop, make_loop

__all__ = ["make_loop"]


class Calls:
    """Blocking calls that hang until they are released."""

    def __init__(self):
        self.threads = SimpleQueue()
        self.released = threading.Event()

    def hang(self):
        self.threads.put(threading.current_thread())
        self.released.wait()

    def submit(self, loop, **options):
        """Start a job, and return its attempt and the thread in which it hangs."""

        async def hangs():
            await sync_to_async(self.hang)()

        [attempt] = loop.submit(hangs, **options)
        return attempt, self.threads.get(timeout=PATIENCE)


async def healthy():
    await sync_to_async(int)()


@pytest.fixture
def calls():
    return Calls()


@pytest.fixture
def loop(calls, monkeypatch):
    monkeypatch.setattr(orm_threads, "_STUCK_AFTER", 0)
    monkeypatch.setattr("django_pgjobs.worker.pools.loop._CHECK_EVERY", 0.01)
    # Receivers that other tests' imports have connected would wait for the ORM thread too.
    for signal in vars(signals).values():
        if isinstance(signal, Signal):
            monkeypatch.setattr(signal, "receivers", [])
    loop = Loop(threads=1)
    yield loop
    calls.released.set()
    loop.stopping.set()
    loop.pool.stop()
    wait_until(lambda: not loop.pool.is_busy, "all threads exit")


def cancel(loop, attempt):
    mark_cancelled(attempt.context)
    loop.pool.interrupt(attempt)
    loop.outcomes(1)


def force_stop(loop, attempt):
    end_attempt.end_from_outside([attempt])
    loop.outcomes(1)
    loop.pool.force_stop(attempt)


def abandon(loop, attempt):
    loop.pool.abandon(attempt)


@pytest.mark.parametrize("end", [cancel, force_stop, abandon])
def test_later_jobs_get_a_new_thread(loop, calls, end, caplog):
    attempt, thread = calls.submit(loop)
    end(loop, attempt)

    assert [type(one) for one in loop.run(healthy, 3)] == [Success] * 3
    wait_until(lambda: "in hang\n" in caplog.text, "its stack is logged")
    assert loop.pool.is_busy
    calls.released.set()
    wait_until(lambda: not thread.is_alive(), "the abandoned thread exits")


@pytest.mark.parametrize("reason", ["timeout", "cancellation"])
def test_a_handler_can_clean_up_while_its_call_hangs(loop, calls, reason):
    async def handler():
        try:
            await sync_to_async(calls.hang)()
        finally:
            await healthy()

    [attempt] = loop.submit(handler, timeout="1 h")
    calls.threads.get(timeout=PATIENCE)
    if reason == "timeout":
        # A real timeout could pass before the call begins.
        attempt.context._deadline -= 3_600
        loop.pool.call(loop.pool._running[attempt][0].cancel)
    else:
        loop.pool.interrupt(attempt)

    [ending] = loop.outcomes(1)
    assert ending.outcome == Outcome.FAILED


@pytest.mark.slow
def test_calls_that_were_already_waiting_move_to_the_new_thread(loop, calls):
    attempt, _ = calls.submit(loop)
    has_started = threading.Event()

    async def waits():
        asyncio.get_running_loop().call_soon(has_started.set)
        await healthy()

    loop.submit(waits)
    assert has_started.wait(PATIENCE)
    force_stop(loop, attempt)

    assert isinstance(loop.outcomes(1)[0], Success)


@pytest.mark.parametrize("is_recent", [False, True])
def test_a_call_keeps_its_thread_if_it_is_recent_or_its_job_runs(
    loop, calls, monkeypatch, is_recent
):
    attempt, thread = calls.submit(loop)
    if is_recent:
        monkeypatch.setattr(orm_threads, "_STUCK_AFTER", 3600)
        abandon(loop, attempt)
    has_started = threading.Event()
    threads = []

    async def waits():
        has_started.set()
        threads.append(await sync_to_async(threading.current_thread)())

    loop.submit(waits)
    assert has_started.wait(PATIENCE)
    calls.released.set()
    loop.outcomes(2)

    assert threads == [thread]


def test_a_call_that_is_cancelled_before_its_turn_never_runs(loop, calls):
    calls.submit(loop)
    ran = []

    async def gives_up():
        with suppress(TimeoutError):
            await asyncio.wait_for(sync_to_async(ran.append)(1), 0.01)
        await asyncio.sleep(0)

    loop.run(gives_up)
    calls.released.set()
    loop.outcomes(1)

    assert isinstance(loop.run(healthy)[0], Success)
    assert not ran


@pytest.mark.django_db(transaction=True)
def test_an_abandoned_thread_closes_its_connection(loop, calls):
    opened = []

    def connect_and_hang():
        connection.ensure_connection()
        opened.append(connection.connection)
        calls.hang()

    async def handler():
        await sync_to_async(connect_and_hang)()

    [attempt] = loop.submit(handler)
    thread = calls.threads.get(timeout=PATIENCE)
    cancel(loop, attempt)
    loop.run(healthy)
    calls.released.set()
    wait_until(lambda: not thread.is_alive(), "the abandoned thread exits")

    assert opened[0].closed


def query_after_being_abandoned(loop, sql):
    """Return the session of a handler that sends one last query before it can be fenced."""
    started, abandoned, sessions = threading.Event(), asyncio.Event(), []

    def query():
        with connection.cursor() as cursor:
            # As with CONN_MAX_AGE = None.
            connection.close_at = None
            with connection.execute_wrapper(QueryMonitor(comments=False).execute):
                cursor.execute(sql)
        sessions.append(connection.connection)

    async def handler():
        started.set()
        await abandoned.wait()
        await sync_to_async(query)()

    [attempt] = loop.submit(handler)
    assert started.wait(PATIENCE)
    loop.pool.abandon(attempt)
    loop.pool.call(abandoned.set)
    wait_until(lambda: not loop.pool.stuck, "the handler has returned")
    return sessions[0]


@pytest.mark.django_db(transaction=True)
def test_an_abandoned_handlers_last_lock_is_released_without_a_next_job(make_loop):
    session = query_after_being_abandoned(make_loop(threads=1), "SELECT pg_advisory_lock(1)")

    wait_until(lambda: session.closed, "the session is closed")


@pytest.mark.django_db(transaction=True)
def test_an_abandoned_handlers_unchanged_session_is_kept(make_loop):
    loop = make_loop(threads=1)
    session = query_after_being_abandoned(loop, "SELECT 1")
    loop.run(healthy)

    assert not session.closed


def test_too_many_abandoned_threads_stop_the_worker(loop, calls, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.pools.loop.MAX_ABANDONED", 1)
    for _ in range(2):
        assert not loop.has_stuck_threads.is_set()
        cancel(loop, calls.submit(loop)[0])
        loop.run(healthy)
    # The pool counts them only while jobs are running.
    calls.submit(loop)

    assert loop.has_stuck_threads.wait(PATIENCE)
