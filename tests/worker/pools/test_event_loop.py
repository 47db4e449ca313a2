"""The async pool: many handlers run concurrently without affecting each other."""

from __future__ import annotations

import asyncio
import json
import logging
import threading
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import timedelta

import pytest
from asgiref.sync import sync_to_async
from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.utils import timezone, translation

from django_pgjobs import Cancel, Retry, signals
from django_pgjobs.arguments.payloads import encode_not_stored
from django_pgjobs.handler.context import keep_partial_work, mark_cancelled
from django_pgjobs.handler.timeouts import TimeoutExtension
from django_pgjobs.states import Outcome
from tests.fixtures.workers import wait_until
from tests.worker.event_loop import PATIENCE, claimed, make_loop
from tests.worker.hostile import HOSTILE, NoText, hostile_log
from tests.worker.running import success_of
from tests.worker.watches import settled

pytestmark = pytest.mark.quick

__all__ = ["make_loop"]


@pytest.fixture
def loop(make_loop):
    return make_loop()


@pytest.fixture
def frequent_checks(monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.pools.loop._CHECK_EVERY", 0.01)


class Crowd:
    """Handlers that wait for each other: none ends before all are there."""

    def __init__(self, count):
        self.count = count
        self.present = 0
        self.complete = asyncio.Event()

    async def handler(self):
        self.present += 1
        if self.present == self.count:
            self.complete.set()
        await self.complete.wait()


def crowd_of(count):
    """Return a handler of which ``count`` must run at the same time."""
    crowd = Crowd(count)

    async def handler():
        await crowd.handler()

    handler.__qualname__ = f"crowd of {count}"
    return handler


@pytest.mark.slow
def test_hundreds_run_at_the_same_time(make_loop):
    loop = make_loop(size=500)

    outcomes = loop.run(crowd_of(500), 500)

    assert outcomes == [success_of(number, number + 100, None) for number in range(1, 501)]


@pytest.mark.slow
def test_concurrency_is_limited_to_the_number_of_slots(make_loop):
    loop = make_loop(size=7)
    now, most = 0, 0
    full = asyncio.Event()

    async def handler():
        nonlocal now, most
        now += 1
        most = max(most, now)
        if now == 7:
            full.set()
        await full.wait()
        await asyncio.sleep(0)
        now -= 1

    assert len(loop.run(handler, 100)) == 100

    assert most == 7


def test_results_and_errors_are_those_of_threads(loop):
    async def handler(context):
        match context.id:
            case 1:
                return {"total": 3}
            case 2:
                raise ValueError("no such order")
            case 3:
                raise Retry("later", delay=timedelta(minutes=1))
            case 4:
                raise Cancel("not wanted any more")

    success, failure, retry, cancel = loop.run(handler, 4)

    assert success == success_of(1, 101, '{"total":3}')
    assert (failure.outcome, failure.error_message) == (Outcome.FAILED, "no such order")
    assert "in handler" in failure.traceback
    assert (retry.outcome, retry.delay) == (Outcome.FAILED, timedelta(minutes=1))
    assert (cancel.outcome, cancel.error_message) == (Outcome.CANCELLED, "not wanted any more")


def test_an_unknown_job_is_requeued(loop):
    attempt = loop.attempt(crowd_of(1))
    attempt.job = claimed(1, "unknown")

    loop.pool.submit([attempt])

    assert loop.outcomes(1)[0].outcome == Outcome.RELEASED


def test_at_its_timeout_a_handler_is_cancelled_where_it_waits(loop):
    seen = []

    async def handler():
        try:
            await asyncio.sleep(PATIENCE)
        except asyncio.CancelledError as error:
            seen.append(error)
            raise

    (ending,) = loop.run(handler, timeout=timedelta(milliseconds=20))

    assert len(seen) == 1
    assert (ending.outcome, ending.error_class) == (
        Outcome.TIMEOUT,
        "django_pgjobs.exceptions.JobTimeout",
    )
    assert "await asyncio.sleep(PATIENCE)" in ending.traceback


def test_subtasks_are_cancelled_at_the_timeout_too(loop):
    """They wouldn't be if JobTimeout were raised where the handler awaits the group."""
    ended = []

    async def child():
        try:
            await asyncio.sleep(PATIENCE)
        finally:
            ended.append(True)

    async def handler():
        async with asyncio.TaskGroup() as group:
            group.create_task(child())
            group.create_task(child())

    (ending,) = loop.run(handler, timeout=timedelta(milliseconds=20))

    assert (ending.outcome, ended) == (Outcome.TIMEOUT, [True, True])


def test_a_handler_that_keeps_its_partial_work_succeeds(loop):
    async def handler():
        try:
            await asyncio.sleep(PATIENCE)
        except asyncio.CancelledError:
            keep_partial_work()
            return "as far as I came"

    assert loop.run(handler, timeout=timedelta(milliseconds=20))[0].result == '"as far as I came"'


@pytest.mark.slow
def test_a_handler_that_keeps_running_after_its_timeout_is_overdue(make_loop):
    loop = make_loop(size=1, grace=0.01)
    gate = asyncio.Event()

    async def handler():
        while not gate.is_set():
            try:
                await gate.wait()
            except asyncio.CancelledError:
                continue

    (attempt,) = loop.submit(handler, timeout=timedelta(milliseconds=20))

    assert loop.overdue.get(timeout=PATIENCE) is attempt
    stack = loop.pool.abandon(attempt)
    assert "await gate.wait()" in stack
    assert loop.pool.stuck == 1
    # Another task takes its slot, and its own outcome is ignored.
    assert len(loop.run(crowd_of(1))) == 1
    loop.pool.call(gate.set)
    wait_until(lambda: loop.pool.stuck == 0, "the handler ends")
    assert loop.pool.abandon(attempt) is None


def test_an_interrupted_handler_is_cancelled_alone(loop):
    gate, begun = asyncio.Event(), []
    cancelled = []

    async def handler(context):
        begun.append(context.id)
        try:
            await gate.wait()
        except asyncio.CancelledError:
            cancelled.append(context.id)
            raise

    attempts = loop.submit(handler, 3)
    wait_until(lambda: len(begun) == 3, "all have begun")

    mark_cancelled(attempts[1].context)
    loop.pool.interrupt(attempts[1])
    (ending,) = loop.outcomes(1)

    assert (ending.id, ending.outcome) == (2, Outcome.CANCELLED)
    loop.pool.call(gate.set)
    assert [outcome.id for outcome in loop.outcomes(2)] == [1, 3]
    assert cancelled == [2]


def test_a_handler_is_interrupted_once_and_may_take_its_time(loop):
    gate, begun, cleaning = asyncio.Event(), threading.Event(), threading.Event()

    async def handler():
        begun.set()
        try:
            await asyncio.sleep(PATIENCE)
        finally:
            cleaning.set()
            await gate.wait()

    (attempt,) = loop.submit(handler)
    assert begun.wait(PATIENCE)
    mark_cancelled(attempt.context)
    loop.pool.interrupt(attempt)
    assert cleaning.wait(PATIENCE)

    # The heartbeat repeats this.
    loop.pool.interrupt(attempt)
    loop.pool.call(gate.set)

    assert loop.outcomes(1)[0].outcome == Outcome.CANCELLED


def test_an_attempt_interrupted_before_it_starts_has_an_outcome(make_loop):
    loop = make_loop(size=1)
    loop.run(crowd_of(1))
    attempt = loop.attempt(crowd_of(2), 2)
    mark_cancelled(attempt.context)

    # All in one turn of the loop, so that the task has not had its first step.
    def turn():
        loop.pool.submit([attempt])
        loop.pool._fill_free_slots()
        loop.pool._interrupt(attempt)

    loop.pool.call(turn)

    assert loop.outcomes(1)[0].outcome == Outcome.CANCELLED


@pytest.mark.usefixtures("frequent_checks")
def test_a_task_cancelled_before_it_starts_is_requeued(make_loop):
    loop = make_loop(size=1)
    loop.run(crowd_of(1))
    attempt = loop.attempt(crowd_of(2), 2)

    def turn():
        loop.pool.submit([attempt])
        loop.pool._fill_free_slots()
        task, _ = loop.pool._running[attempt]
        task.cancel()

    loop.pool.call(turn)

    assert loop.outcomes(1)[0].outcome == Outcome.RELEASED


def test_a_handler_that_cancels_its_own_task_fails(loop):
    async def handler():
        asyncio.current_task().cancel()
        await asyncio.sleep(PATIENCE)

    (ending,) = loop.run(handler)

    assert (ending.outcome, ending.error_class) == (
        Outcome.FAILED,
        "asyncio.exceptions.CancelledError",
    )


@pytest.mark.parametrize("error", [SystemExit(1), KeyboardInterrupt(), GeneratorExit()])
def test_a_handler_cannot_end_the_loop(loop, error):
    async def handler(context):
        if context.id == 1:
            raise error

    failure, success = loop.run(handler, 2)

    assert failure.outcome == Outcome.FAILED
    assert success == success_of(2, 102, None)
    assert loop.stuck.empty()


@pytest.mark.parametrize("kind", HOSTILE)
def test_an_error_that_cannot_be_examined_is_a_failure_like_any_other(loop, kind):
    async def handler():
        raise HOSTILE[kind]()

    (ending,) = loop.run(handler)

    assert (ending.outcome, ending.may_retry) == (Outcome.FAILED, True)
    assert ending.error_message


def test_a_result_that_cannot_be_kept_does_not_undo_the_success(loop):
    async def handler():
        return NoText()

    assert loop.run(handler) == [success_of(1, 101, encode_not_stored("9"))]


@pytest.mark.parametrize("error", [RuntimeError, SystemExit, KeyboardInterrupt])
@pytest.mark.parametrize("signal", [signals.job_started, signals.job_finished])
@pytest.mark.parametrize("is_async", [True, False])
def test_a_receiver_that_raises_does_no_harm(loop, signal, error, is_async):
    def receiver(**kwargs):
        raise error("reporter is down")

    async def coroutine(**kwargs):
        raise error("reporter is down")

    async def handler():
        return "done"

    chosen = coroutine if is_async else receiver
    signal.connect(chosen)
    try:
        outcomes = loop.run(handler)
    finally:
        signal.disconnect(chosen)

    assert outcomes == [success_of(1, 101, '"done"')]


@pytest.mark.parametrize("error", [RuntimeError, SystemExit])
def test_a_log_that_raises_does_no_harm(loop, error):
    async def handler():
        return "done"

    with hostile_log(error):
        outcomes = loop.run(handler)

    assert outcomes == [success_of(1, 101, '"done"')]


def test_a_subtask_cannot_end_the_loop(loop, caplog):
    async def child():
        raise SystemExit(1)

    async def handler():
        task = asyncio.ensure_future(child())
        await asyncio.wait([task])
        return "went on"

    (success,) = loop.run(handler)

    assert success.result == '"went on"'
    assert [
        one.exc_info[0]
        for one in caplog.records
        if one.name == "django_pgjobs.worker" and one.exc_info
    ] == [SystemExit]
    assert len(loop.run(crowd_of(1))) == 1


@pytest.mark.slow
def test_a_handler_that_blocks_the_loop_is_named(loop, caplog):
    gate = threading.Event()

    async def handler():
        gate.wait(PATIENCE)

    with caplog.at_level(logging.WARNING):
        loop.submit(handler)
        wait_until(lambda: "The event loop is blocked" in caplog.text, "the problem is reported")
    gate.set()

    assert len(loop.outcomes(1)) == 1
    assert "id=1 name=test_a_handler_that_blocks_the_loop_is_named" in caplog.text
    assert "gate.wait(PATIENCE)" in caplog.text
    # Not another pool, whose new event loops would break a client that the jobs share.
    assert "asyncio.to_thread()" in caplog.text
    assert len(loop.run(crowd_of(1))) == 1


@pytest.mark.slow
def test_a_timeout_is_noticed_while_the_loop_is_blocked(make_loop):
    loop = make_loop(grace=0.01)
    gate = threading.Event()

    async def handler():
        gate.wait(PATIENCE)

    (attempt,) = loop.submit(handler, timeout=timedelta(milliseconds=20))

    assert loop.overdue.get(timeout=PATIENCE) is attempt
    assert "gate.wait(PATIENCE)" in loop.pool.abandon(attempt)
    gate.set()


@pytest.mark.slow
def test_a_loop_that_is_blocked_for_too_long_is_reported_as_stuck(make_loop):
    loop = make_loop(patience=0.01)
    gate = threading.Event()

    async def handler():
        gate.wait(PATIENCE)

    (attempt,) = loop.submit(handler)

    assert loop.stuck.get(timeout=PATIENCE) is attempt
    gate.set()


class TestWatchdog:
    @pytest.fixture
    def block(self, make_loop, monkeypatch):
        """Return a function that blocks a loop for three checks, and returns it with its job."""
        monkeypatch.setattr("django_pgjobs.worker.pools.loop._CHECK_EVERY", 3600)
        started, gate = threading.Event(), threading.Event()

        def block(*, hours=0, **options):
            async def handler(context):
                context._deadline -= hours * 3600
                started.set()
                gate.wait(PATIENCE)

            loop = make_loop(**options)
            (attempt,) = loop.submit(handler, timeout="1 h")
            assert started.wait(PATIENCE)
            with settled():
                for _ in range(3):
                    loop.pool._watch.check()
            return loop, attempt

        yield block
        gate.set()

    @pytest.mark.parametrize(("hours", "is_overdue"), [(1.5, False), (2.5, True)])
    def test_a_handler_is_overdue_after_the_grace_period(self, block, hours, is_overdue):
        loop, _ = block(hours=hours, grace=3600)

        assert loop.overdue.empty() is not is_overdue
        assert loop.stuck.empty()

    def test_an_overdue_handler_is_reported_once(self, block):
        loop, _ = block(hours=2.5, grace=3600)

        assert loop.overdue.qsize() == 1

    def test_a_stuck_loop_is_reported_once(self, block, caplog):
        loop, attempt = block(patience=0)

        assert caplog.text.count("The event loop is blocked") == 1
        assert loop.stuck.get_nowait() is attempt
        assert loop.stuck.empty()

    def test_a_loop_that_answers_is_not_stuck(self, make_loop, monkeypatch):
        monkeypatch.setattr("django_pgjobs.worker.pools.loop._CHECK_EVERY", 3600)
        loop = make_loop(patience=0)

        for _ in range(2):
            loop.pool._watch.check()
            loop.pool.call((answered := threading.Event()).set)
            assert answered.wait(PATIENCE)

        assert loop.stuck.empty()


@pytest.fixture
def full(make_loop):
    """Return a loop with two slots, five attempts whose handlers wait, and their gate."""
    loop = make_loop(size=2)
    gate = asyncio.Event()

    async def handler():
        await gate.wait()

    attempts = loop.submit(handler, 5)
    wait_until(lambda: len(loop.pool.running()) == 2, "the first begin")
    return loop, attempts, gate


def test_a_drain_returns_the_attempts_without_a_slot(full):
    loop, attempts, gate = full

    assert loop.pool.begin_drain() == attempts[2:]
    loop.pool.call(gate.set)

    assert [outcome.id for outcome in loop.outcomes(2)] == [1, 2]


def test_stalled_attempts_can_be_removed(full):
    loop, attempts, gate = full

    assert loop.pool.remove_stalled(PATIENCE) == []
    assert loop.pool.remove_stalled(0) == attempts[2:]
    loop.pool.call(gate.set)

    assert [outcome.id for outcome in loop.outcomes(2)] == [1, 2]
    assert loop.pool.remove_stalled(0) == []


def test_waiting_attempts_keep_their_order_and_do_not_stall_while_a_slot_is_free(make_loop):
    async def handler(): ...

    loop = make_loop(may_start=lambda timeout: False)
    usual, express = loop.attempt(handler, 1), loop.attempt(handler, 2)
    express.is_express = True

    loop.pool.submit([usual, express])

    assert loop.pool.remove_stalled(0) == []
    assert loop.pool.begin_drain() == [express, usual]


def test_a_slot_goes_to_the_next_attempt_when_its_handler_returns(make_loop):
    order = []

    async def handler(context):
        order.append(context.id)
        await asyncio.sleep(0)
        order.append(context.id)

    make_loop(size=1).run(handler, 3)

    assert order == [1, 1, 2, 2, 3, 3]


def test_stopping_cancels_handlers_and_requeues_their_jobs(loop):
    begun, cleaned = threading.Event(), threading.Event()

    async def handler():
        begun.set()
        try:
            await asyncio.sleep(PATIENCE)
        finally:
            cleaned.set()

    loop.submit(handler)
    assert begun.wait(PATIENCE)
    loop.stopping.set()

    loop.pool.stop()

    assert cleaned.is_set()
    assert loop.outcomes(1)[0].outcome == Outcome.RELEASED
    assert not loop.pool.is_busy


class TestIsolation:
    """No state leaks from one handler to another."""

    def test_context_variables(self, make_loop):
        loop = make_loop(size=1)
        variable = ContextVar("variable", default="clean")

        async def handler():
            before = variable.get()
            variable.set("dirty")
            await asyncio.sleep(0)
            return before

        assert [outcome.result for outcome in loop.run(handler, 3)] == ['"clean"'] * 3

    def test_language_and_time_zone(self, loop):
        crowd = Crowd(2)

        async def handler(context):
            if context.id == 1:
                translation.activate("de")
                timezone.activate("Europe/Berlin")
            # Both run now.
            await crowd.handler()
            in_thread = await sync_to_async(translation.get_language)()
            return [translation.get_language(), in_thread, timezone.get_current_timezone_name()]

        german, neutral = loop.run(handler, 2)

        assert german.result == '["de","de","Europe/Berlin"]'
        assert neutral.result == '["en-us","en-us","UTC"]'


@pytest.mark.usefixtures("tables")
class TestDatabase:
    """Django's ORM in handlers of the loop."""

    def test_handlers_may_use_its_async_methods(self, loop):
        async def handler(context):
            await Group.objects.acreate(name=f"group {context.id}")
            return await Group.objects.filter(name=f"group {context.id}").acount()

        assert [outcome.result for outcome in loop.run(handler, 20)] == ["1"] * 20
        assert Group.objects.count() == 20

    @pytest.mark.slow
    def test_all_of_them_share_a_few_connections(self, make_loop):
        loop = make_loop(threads=3)
        crowd = Crowd(60)

        def backend():
            with connection.cursor() as cursor:
                cursor.execute("SELECT pg_backend_pid()")
                return cursor.fetchone()[0]

        async def handler():
            first = await sync_to_async(backend)()
            await crowd.handler()
            return [first, await sync_to_async(backend)()]

        outcomes = loop.run(handler, 60)

        pairs = [json.loads(outcome.result) for outcome in outcomes]
        assert all(first == second for first, second in pairs)
        assert len({first for first, _ in pairs}) == 3

    def test_no_connection_is_left_open_that_django_would_close(self, loop, connection):
        async def handler():
            await Group.objects.acount()

        assert len(loop.run(handler, 10)) == 10

        wait_until(lambda: others(connection) == 0, "the connections are closed")

    def test_connections_of_to_thread_are_closed(self, loop, connection):
        async def handler():
            await asyncio.to_thread(Group.objects.count)
            return await sync_to_async(Group.objects.count, thread_sensitive=False)()

        assert [outcome.result for outcome in loop.run(handler, 10)] == ["0"] * 10

        wait_until(lambda: others(connection) == 0, "the connections are closed")

    def test_a_transaction_left_open_is_rolled_back(self, make_loop, connection):
        loop = make_loop(size=1, threads=1)

        def leave_open():
            transaction.atomic().__enter__()
            Group.objects.create(name="left open")

        async def handler():
            await sync_to_async(leave_open)()

        loop.run(handler)

        wait_until(lambda: others(connection) == 0, "the transaction is undone")

        async def count():
            return await Group.objects.acount()

        assert loop.run(count)[0].result == "0"

    def test_receivers_of_signals_may_use_it(self, loop):
        heard = []

        def receiver(sender, context, **kwargs):
            heard.append((context.id, Group.objects.count()))

        async def async_receiver(sender, context, **kwargs):
            heard.append((context.id, await Group.objects.acount()))

        async def handler():
            raise ValueError("no")

        told = [signals.job_started, signals.job_finished, signals.job_failed]
        with connected(told, receiver), connected(told, async_receiver):
            loop.run(handler)

        assert heard == [(1, 0)] * 6

    def test_job_failed_receivers_may_use_it(self, loop):
        heard = []

        async def receiver(sender, error, **kwargs):
            heard.append((str(error), await Group.objects.acount()))

        async def handler():
            raise ValueError("no")

        with connected([signals.job_failed], receiver):
            loop.run(handler)

        assert heard == [("no", 0)]


@contextmanager
def connected(signals, receiver):
    for signal in signals:
        signal.connect(receiver)
    yield
    for signal in signals:
        signal.disconnect(receiver)


def others(connection):
    """Return how many connections of Django there are."""
    query = """
        SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND backend_type = 'client backend'
            AND pid <> pg_backend_pid()
            AND query LIKE '%auth_group%'
    """
    return connection.execute(query).fetchone()[0]


def test_progress_postpones_the_timeout(loop):
    async def handler():
        # The loop runs its timers in order, however late it is.
        await asyncio.sleep(0.005)

    attempt = loop.attempt(handler, timeout=timedelta(milliseconds=1))
    attempt.context._timeout_extension = TimeoutExtension(0)
    attempt.context._timeout_extension.seconds = 3600

    loop.pool.submit([attempt])

    assert loop.outcomes(1)[0].outcome == Outcome.COMPLETED


def test_a_paused_pool_resumes_by_itself(make_loop):
    answers = [True, False, False, False]
    loop = make_loop(may_start=lambda timeout: not answers or answers.pop())

    async def handler():
        return len(answers)

    assert loop.run(handler)[0].result == "0"


def test_jobs_take_turns_among_the_threads_for_sync_calls(loop):
    async def handler():
        return await sync_to_async(threading.get_ident)()

    assert len({one.result for one in loop.run(handler, 4)}) == 2
