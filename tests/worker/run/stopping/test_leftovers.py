"""The programs, tasks, calls and transactions of an interrupted attempt end with it."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from contextvars import Context, copy_context

import pytest
from django.db import OperationalError, connections

from django_pgjobs import JobContext
from django_pgjobs.exceptions import LeaseLost
from django_pgjobs.handler.context import set_running_job
from django_pgjobs.worker.pools.orm_threads import ClosingExecutor
from django_pgjobs.worker.run.connections.cleanup import (
    QueryMonitor,
    cancel_queries,
    clean_connections,
    close_connections,
)
from django_pgjobs.worker.run.executors import track_executor_calls
from django_pgjobs.worker.run.slots import repair_slot
from django_pgjobs.worker.run.stopping import leftovers, programs
from django_pgjobs.worker.run.stopping.halts import HaltableExecutor, Halted, halt_leftover_calls
from django_pgjobs.worker.run.stopping.interrupts import release_logging_locks
from django_pgjobs.worker.run.stopping.leftovers import aend_leftovers, end_leftovers
from django_pgjobs.worker.run.stopping.programs import kill_awaited_programs, track_programs
from django_pgjobs.worker.run.stopping.sharing import skip_shared_search
from django_pgjobs.worker.run.stopping.starters import create_task, fence, is_fenced
from tests.fixtures.workers import PATIENCE, ROOT, wait_until
from tests.worker.attempts import new_attempt
from tests.worker.slots import configure, query

__all__ = ["configure"]

SLEEPERS = (
    "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"
)


def context_of(fence_token):
    return JobContext(id=-1, name="tests.job", _fence_token=fence_token)


@pytest.fixture
def job():
    track_executor_calls()
    track_programs()
    skip_shared_search(job := context_of(1))
    return job


def call_as(job, function, *args):
    variables = Context()
    variables.run(set_running_job, job)
    return variables.run(function, *args)


def start_program():
    return subprocess.Popen(["cat"], stdin=subprocess.PIPE)


def test_programs_are_killed_except_those_of_the_next_attempt(job):
    with call_as(job, start_program) as own, call_as(context_of(2), start_program) as other:
        end_leftovers(job)

    assert (own.returncode, other.returncode) == (-signal.SIGKILL, 0)
    with pytest.raises(LeaseLost):
        call_as(job, subprocess.run, ["no-such-program"])


def test_a_handler_is_woken_by_killing_only_the_program_that_it_waits_for(job, background):
    def handler():
        with start_program() as other, start_program() as awaited:
            awaited.wait(PATIENCE)
        return awaited.returncode, other.returncode

    codes = background(call_as, job, handler)
    wait_until(lambda: programs._awaited_programs(job), "the handler waits")
    kill_awaited_programs(job)

    assert codes.result(PATIENCE) == (-signal.SIGKILL, 0)


UNDER_SENTRY = """
import sentry_sdk
# Without a DSN, nothing is sent.
sentry_sdk.init(dsn="", release="tests", auto_enabling_integrations=False)
import django, subprocess, threading
assert "sentry" in subprocess.Popen.wait.__code__.co_filename
django.setup()
from django_pgjobs import JobContext
from django_pgjobs.handler.context import set_running_job
from django_pgjobs.worker.run.stopping.programs import kill_awaited_programs, track_programs
job = JobContext(id=-1, name="tests.job", _fence_token=1)
def handler():
    set_running_job(job)
    shared = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
    print(subprocess.run(["sleep", "20"]).returncode, shared.poll())
track_programs()
thread = threading.Thread(target=handler)
thread.start()
while thread.is_alive():
    kill_awaited_programs(job)
    thread.join(0.05)
"""


@pytest.mark.slow
def test_an_awaited_program_is_found_although_sentry_has_wrapped_the_wait():
    command = [sys.executable, "-c", UNDER_SENTRY]

    printed = subprocess.check_output(command, cwd=ROOT, timeout=PATIENCE, text=True)

    assert printed == "-9 None\n"


@pytest.mark.parametrize(
    ("is_late", "keeps_work", "is_cancelled"),
    [(True, False, True), (True, True, False), (False, False, False)],
)
def test_a_timeout_cancels_queued_calls(job, is_late, keeps_work, is_cancelled):
    job._expires_at, job._keeps_partial_work = -1.0 if is_late else None, keeps_work
    with ThreadPoolExecutor(1) as executor:
        executor.submit((gate := threading.Event()).wait, PATIENCE)
        own, other = (call_as(one, executor.submit, int) for one in (job, context_of(2)))
        end_leftovers(job)
        gate.set()

    assert (own.cancelled(), other.cancelled()) == (is_cancelled, False)


def test_tasks_are_cancelled_and_may_clean_up_before_they_are_fenced(job, monkeypatch):
    monkeypatch.setattr(leftovers, "_TASKS_END_WITHIN", PATIENCE)

    async def subtask():
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        return is_fenced(job), copy_context()

    async def handler():
        task = call_as(job, create_task, asyncio.get_running_loop(), subtask())
        await aend_leftovers(job)
        return task.result()

    was_fenced, variables = asyncio.run(handler())

    assert (was_fenced, variables.run(is_fenced, job)) == (False, True)


@pytest.mark.usefixtures("configure")
class TestConnections:
    @pytest.fixture
    def slot(self):
        with ThreadPoolExecutor(1) as thread:
            yield thread
            thread.submit(close_connections)

    @pytest.mark.parametrize("stop", [cancel_queries, end_leftovers])
    def test_a_running_query_is_cancelled(self, job, slot, connection, stop):
        def is_running():
            return connection.execute(SLEEPERS).fetchone()

        running = slot.submit(call_as, job, query, f"SELECT pg_sleep({2 * PATIENCE})")
        wait_until(is_running, "the query runs")

        stop(job)

        assert isinstance(running.exception(PATIENCE), OperationalError)
        wait_until(lambda: not is_running(), "the server ends it")

    def test_only_its_own_transaction_is_rolled_back(self, job, slot, connection):
        def is_unlocked():
            return connection.execute("SELECT pg_try_advisory_xact_lock(71)").fetchone()[0]

        def handler():
            connections["default"].set_autocommit(False)
            query("SELECT pg_advisory_xact_lock(71)")

        slot.submit(call_as, job, handler).result()
        end_leftovers(context_of(3))
        slot.submit(call_as, job, query, "SELECT 1").result()

        end_leftovers(job)

        wait_until(is_unlocked, "the transaction ends")

    def test_a_connection_no_longer_belongs_to_a_job_that_has_returned(self, job, slot):
        slot.submit(call_as, job, query, "SELECT 1").result()
        slot.submit(clean_connections).result()
        slot.submit(query, "SELECT 1; BEGIN").result()

        end_leftovers(job)

        assert slot.submit(query, "SELECT 1").exception() is None

    def test_only_a_finished_thread_loses_its_pooled_connection(self, configure, monkeypatch):
        def connect():
            query("SELECT 1")
            return connections["default"]

        configure(CONN_MAX_AGE=0, OPTIONS={"pool": {"min_size": 1}})
        monkeypatch.setattr(QueryMonitor, "is_started", True)
        with ThreadPoolExecutor(1) as thread:
            wrapper = thread.submit(connect).result()
            repair_slot(new_attempt())
            assert wrapper.connection is not None

        repair_slot(new_attempt())

        assert wrapper.connection is None


def test_an_event_loop_that_is_left_running_does_not_reach_the_next_job(background):
    def run_job(loop):
        # As Playwright's sync API does.
        asyncio._set_running_loop(loop)
        repair_slot(new_attempt(), has_ended=False)
        return asyncio._get_running_loop()

    with closing(asyncio.new_event_loop()) as loop:
        assert background(run_job, loop).result(PATIENCE) is None


@pytest.mark.parametrize(("kind", "is_late"), [(HaltableExecutor, True), (ClosingExecutor, False)])
def test_a_call_in_another_thread_is_halted_after_the_grace_period(job, settings, kind, is_late):
    settings.PGJOBS = {"TIMEOUT_GRACE": 0.001}
    job._expires_at = -1.0 if is_late else None
    started, released = threading.Event(), threading.Event()

    def work():
        started.set()
        while not released.is_set():
            os.sched_yield()

    async def end(call):
        await halt_leftover_calls(job)
        return await asyncio.to_thread(call.exception, PATIENCE)

    with kind(1) as executor:
        try:
            call = call_as(job, executor.submit, work)
            assert started.wait(PATIENCE)
            fence(job)

            assert isinstance(asyncio.run(end(call)), Halted)
        finally:
            released.set()


def test_the_logging_locks_of_an_interrupted_thread_are_released():
    handler = logging.Handler()
    handler.acquire()
    handler.acquire()

    release_logging_locks()

    with pytest.raises(RuntimeError):
        handler.release()
