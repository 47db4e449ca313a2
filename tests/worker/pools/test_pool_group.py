"""A worker's pools: their settings, and how they end the handlers that don't return."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from datetime import timedelta
from queue import SimpleQueue
from random import Random
from time import sleep
from types import SimpleNamespace

import pytest
from django.utils.decorators import sync_and_async_middleware

from django_pgjobs import Cancel, Snooze, signals
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.handler.context import StopReason, tell_to_stop
from django_pgjobs.worker.capacity import SPARE, PoolLoad
from django_pgjobs.worker.pools import factory, stuck_handlers
from django_pgjobs.worker.pools.stuck_handlers import StuckHandlers
from django_pgjobs.worker.run.stopping.halts import Halted
from django_pgjobs.worker.run.stopping.sharing import skip_shared_search
from django_pgjobs.worker.run.stopping.starters import is_fenced
from django_pgjobs.worker.watchdog import run_in_thread
from tests.fixtures.workers import PATIENCE, wait_until
from tests.worker.attempts import chunk_of, new_attempt
from tests.worker.registries import coroutine
from tests.worker.watches import ManualWatch, settled

GRACE = timedelta(minutes=20)
POOL = "django_pgjobs.worker.pools.pool"
TIMEOUT = "django_pgjobs.exceptions.JobTimeout"


class Pools:
    """Pools of one slot each, whose handlers ignore their first timeout or cancellation."""

    def __init__(self):
        self.started, self.released, self.stopping = (threading.Event() for _ in range(3))
        self.caught, self.registry = SimpleQueue(), Registry()
        self.exhausted = threading.Event()
        self.needs = needs = factory.PoolDependencies(
            settings=get_settings(),
            registry=self.registry,
            worker_id="worker-a",
            random=Random(1),
            on_stuck_threads=bool,
            on_stuck_loop=bool,
            on_exhaustion=self.exhausted.set,
            may_start=lambda timeout: True,
        )
        loads = {name: PoolLoad(1) for name in ("threads", "async", "processes")}
        self.group = factory.build_pools(loads, needs)
        self.watch = self.group._watch

    def start(self, pool, *, is_async=False):
        """Return a chunk of two attempts whose handler is running."""

        def stubborn():
            with self._noting_errors():
                while not self.released.is_set():
                    self.started.set()
                    sleep(0.001)

        async def astubborn():
            with self._noting_errors():
                while not self.released.is_set():
                    self.started.set()
                    await asyncio.sleep(0.001)

        def handler(jobs):
            stubborn()
            stubborn()

        async def ahandler(jobs):
            await astubborn()
            await astubborn()

        function = ahandler if is_async or pool == "async" else handler
        self.registry.add(
            JobDefinition(name="tests.job", function=function, chunk=2, timeout=False)
        )
        chunk = chunk_of(*[{"pool": pool, "stopping": self.stopping}] * 2)
        skip_shared_search(chunk[0].context)
        self.group.submit(chunk[:1])
        assert self.started.wait(PATIENCE)
        return chunk

    def interrupt(self, attempts, reason):
        for attempt in attempts:
            tell_to_stop(attempt.context, reason)
        with settled():
            self.group.interrupt(attempts[-1])

    @contextmanager
    def _noting_errors(self):
        try:
            yield
        except (JobTimeout, asyncio.CancelledError) as error:
            self.caught.put(type(error))
        except BaseException as error:
            self.caught.put(type(error))
            raise


@pytest.fixture
def pools(request, settings, monkeypatch):
    settings.PGJOBS = {"TIMEOUT_GRACE": GRACE, "ASYNC_THREADS": 1, **getattr(request, "param", {})}
    monkeypatch.setattr(factory, "DeadlineWatch", ManualWatch)
    monkeypatch.setattr("django_pgjobs.worker.run.outcomes.end_attempt._RETURN_WITHIN", 0)
    pools = Pools()
    pools.group.start()
    yield pools
    pools.released.set()
    pools.group.stop()
    wait_until(lambda: not pools.group.is_busy, "the handlers return")


@pytest.mark.parametrize(
    ("pool", "is_async"), [("threads", False), ("threads", True), ("async", True)]
)
def test_a_force_stop_interrupts_a_chunk_and_halts_it_after_the_grace_period(
    pools, pool, is_async
):
    chunk = pools.start(pool, is_async=is_async)
    wait_until(lambda: "stubborn" in pools.group.inspect(chunk[1]).stack, "its stack is shown")
    assert pools.group.is_busy

    pools.interrupt(chunk[1:], StopReason.FORCE_STOP)

    assert all(one.has_ended for one in chunk)
    assert is_fenced(chunk[0].context)
    assert chunk[0].is_cut_short
    assert pools.caught.get(timeout=PATIENCE) is (
        asyncio.CancelledError if is_async else JobTimeout
    )
    pools.watch.ring(within=GRACE / 2)
    assert pools.group._pools[pool].stuck == 1
    pools.watch.ring(within=GRACE * 1.5)
    wait_until(lambda: not pools.group._pools[pool].stuck, "the handler is halted")


@pytest.mark.parametrize(
    ("reason", "is_stopping", "is_ended"),
    [
        (StopReason.LEASE_LOST, False, True),
        (StopReason.ISOLATED, True, False),
        (StopReason.CANCELLED, False, False),
    ],
)
def test_a_lost_lease_stops_a_thread_after_the_grace_period(pools, reason, is_stopping, is_ended):
    chunk = pools.start("threads")
    if is_stopping:
        pools.stopping.set()
    pools.interrupt(chunk, reason)
    pools.watch.ring(within=GRACE / 2)
    assert not chunk[0].has_ended

    pools.watch.ring(within=GRACE * 1.5)

    assert chunk[0].has_ended is is_ended


def test_the_shutdown_timeout_does_not_look_like_a_failure_to_a_handler(pools):
    chunk = pools.start("threads")
    pools.stopping.set()

    pools.group.stop(chunk)

    assert pools.caught.get(timeout=PATIENCE) is SystemExit
    assert all(one.is_requeued for one in chunk)


class TestCleanupsAtTheShutdownTimeout:
    @pytest.fixture
    def hang(self, pools):
        """Return a function that starts a cleanup, which lasts until its event is set."""
        gates = []

        def hang():
            gates.append(gate := threading.Event())
            return gate, run_in_thread(gate.wait, PATIENCE)

        yield hang
        for gate in gates:
            gate.set()

    def test_each_one_that_finishes_extends_the_wait(self, pools, hang, monkeypatch):
        cleanups, now = [hang() for _ in range(3)], [0.0]
        unfinished = cleanups.copy()

        def finish_one(futures, timeout, *args):
            now[0] += 2
            if unfinished:
                gate, future = unfinished.pop()
                gate.set()
                future.result(PATIENCE)
            return wait(futures, 0, *args)

        monkeypatch.setattr(f"{POOL}.monotonic", lambda: now[0])
        monkeypatch.setattr(f"{POOL}.wait", finish_one)

        pools.group.stop()

        assert all(future.done() for _, future in cleanups)

    @pytest.mark.parametrize("limit", ["_NEXT_CLEANUP_WITHIN", "_ALL_CLEANUPS_WITHIN"])
    def test_one_that_hangs_does_not_keep_the_worker(self, pools, hang, monkeypatch, limit):
        monkeypatch.setattr(f"{POOL}._NEXT_CLEANUP_WITHIN", 2 * PATIENCE)
        monkeypatch.setattr(f"{POOL}._ALL_CLEANUPS_WITHIN", 2 * PATIENCE)
        monkeypatch.setattr(f"{POOL}.{limit}", 0.01)
        _, future = hang()

        pools.group.stop()

        assert not future.done()


def test_a_chunk_behind_a_slow_handler_is_removed_as_a_whole(pools):
    pools.start("threads")
    pools.group.submit((waiting := chunk_of({}, {}))[:1])

    assert pools.group.remove_stalled(0) == waiting


@pytest.mark.parametrize("pool", ["threads", "async"])
def test_all_jobs_of_an_abandoned_handler_time_out_and_free_its_slot(pools, pool):
    chunk = pools.start(pool)
    pools.group.submit([waiting := new_attempt(job_name="unknown", pool=pool)])

    StuckHandlers(pools.group._pools, bool, bool).abandon(chunk[0])

    # Either job may have caused the timeout, so both are requeued to find out.
    endings = [(one.outcome.outcome, one.outcome.error_class) for one in chunk]
    assert endings == [("released", TIMEOUT)] * 2
    assert all(one.outcome.traceback for one in chunk)
    assert chunk[0].is_cut_short
    assert pools.caught.get(timeout=PATIENCE) is Halted
    wait_until(lambda: waiting.has_ended, "the next job gets the slot")


def test_the_job_that_blocks_the_loop_times_out_and_stops_the_worker(pools):
    attempt, _ = pools.start("async")
    stopped = threading.Event()

    StuckHandlers(pools.group._pools, bool, stopped.set).note_stuck_loop(attempt)

    ending = wait_until(lambda: attempt.outcome, "the attempt ends")
    assert (ending.outcome, ending.error_class) == ("released", TIMEOUT)
    assert stopped.is_set()


@pytest.mark.parametrize(
    ("pool", "stuck", "restarts"), [("threads", 2, False), ("threads", 3, True), (SPARE, 1, False)]
)
def test_a_worker_restarts_if_most_of_its_threads_stay_stuck(monkeypatch, pool, stuck, restarts):
    monkeypatch.setattr(stuck_handlers, "_RETURN_WITHIN", -1)
    sizes, restart = {"threads": 4, SPARE: 1}, threading.Event()
    pools = {name: SimpleNamespace(size=size, stuck=stuck) for name, size in sizes.items()}

    StuckHandlers(pools, restart.set, bool).halt_stopped(new_attempt(pool=pool))

    assert restart.is_set() is restarts


@sync_and_async_middleware
def cancel_all(get_result):
    def middleware(context):
        raise Cancel("Not wanted.")

    return middleware


@pytest.mark.parametrize("pools", [{"MIDDLEWARE": [f"{__name__}.cancel_all"]}], indirect=True)
@pytest.mark.parametrize("pool", ["threads", "async"])
def test_a_pool_has_the_middleware_of_the_settings(pools, pool):
    pools.registry.add(JobDefinition(name="tests.job", function=coroutine))

    pools.group.submit([attempt := new_attempt(pool=pool)])

    assert wait_until(lambda: attempt.outcome, "the attempt ends").outcome == "cancelled"


@pytest.mark.parametrize(
    "pools", [{"PROCESS_MAX_JOBS": 7, "PROCESS_MAX_MEMORY_BYTES": 1 << 30}], indirect=True
)
def test_the_process_pool_has_the_limits_of_the_settings(pools):
    options = pools.group._pools["processes"]._options

    assert (options.grace, options.max_jobs, options.max_memory) == (GRACE, 7, 1 << 30)


@pytest.mark.parametrize("pools", [{"LEASE_DURATION": 420, "ASYNC_THREADS": 2}], indirect=True)
def test_the_event_loop_has_the_limits_of_the_settings(pools):
    loop = pools.group._pools["async"]

    assert (len(loop._orm_threads), loop._watch._grace, loop._watch._longest_block) == (
        2,
        GRACE,
        420,
    )


def test_backpressure_reaches_every_pool(pools):
    assert {pool._may_start for pool in pools.group} == {pools.needs.may_start}


@pytest.mark.parametrize("pool", ["threads", "async"])
def test_a_pool_reports_a_memory_error(pools, pool):
    async def handler():
        raise MemoryError

    pools.registry.add(JobDefinition(name="tests.job", function=handler))

    pools.group.submit([new_attempt(pool=pool)])

    assert pools.exhausted.wait(PATIENCE)


def test_a_handler_that_has_returned_is_not_abandoned(pools):
    for attempt in (new_attempt(pool="threads"), new_attempt(pool="async")):
        StuckHandlers(pools.group._pools, bool, bool).abandon(attempt)

        assert attempt.outcome is None


def test_a_thread_is_abandoned_after_its_timeout_and_the_grace_period(pools, on_signal):
    def hang(**named):
        pools.started.set()
        pools.released.wait(PATIENCE)

    on_signal(signals.job_started, hang)
    pools.registry.add(JobDefinition(name="tests.job", function=coroutine, timeout=0.001))
    pools.group.submit([attempt := new_attempt()])
    assert pools.started.wait(PATIENCE)

    def ring():
        pools.watch.ring(within=GRACE * 1.5)
        return attempt.outcome

    assert wait_until(ring, "the attempt ends").outcome == "timeout"


@pytest.mark.parametrize("pool", ["threads", "async"])
class TestGracePeriodThatEndsDuringTheCleanup:
    @pytest.fixture
    def cleaned_up(self):
        return threading.Event()

    @pytest.fixture
    def snooze(self, pools, pool, cleaned_up):
        """Return a function that runs a job until its cleanup waits for ``cleaned_up``."""

        def slow_callback(future):
            pools.started.set()
            cleaned_up.wait(PATIENCE)

        async def handler():
            executor.submit(int).add_done_callback(slow_callback)
            try:
                await asyncio.sleep(PATIENCE)
            except asyncio.CancelledError:
                raise Snooze(60) from None

        def snooze():
            pools.registry.add(JobDefinition(name="tests.job", function=handler, timeout=0.01))
            skip_shared_search((attempt := new_attempt(pool=pool)).context)
            pools.group.submit([attempt])
            assert pools.started.wait(PATIENCE)
            return attempt

        with ThreadPoolExecutor(1) as executor:
            executor.submit(pools.released.wait, PATIENCE)
            yield snooze
            cleaned_up.set()
            pools.released.set()

    def end_grace_period(self, pools, attempt):
        attempt.context._deadline -= 2 * GRACE.total_seconds()
        with settled():
            pools.group._pools["async"]._watch.check()
        # The first alarm is the timeout, which sets the others.
        for _ in range(2):
            pools.watch.ring(within=GRACE * 1.5)
        wait_until(lambda: attempt.has_ended, "the attempt ends")

    def test_the_handlers_outcome_stands(self, pools, snooze, cleaned_up, monkeypatch, caplog):
        attempt = snooze()

        def finish_cleanup(seconds):
            cleaned_up.set()
            wait_until(lambda: attempt.has_ended, "the attempt ends")

        monkeypatch.setattr(stuck_handlers, "sleep", finish_cleanup)

        self.end_grace_period(pools, attempt)

        assert attempt.outcome.outcome == "snoozed"
        assert "abandoned" not in caplog.text

    def test_a_cleanup_that_hangs_is_abandoned(self, pools, snooze, monkeypatch):
        monkeypatch.setattr("django_pgjobs.worker.attempts._CLEANUP_WITHIN", 0.01)

        self.end_grace_period(pools, attempt := snooze())

        assert attempt.outcome.outcome == "timeout"


@pytest.mark.parametrize(("seconds", "not_abandoned_before"), [(0, 0), (12, 24), (50, 60)])
def test_receivers_get_back_the_time_of_a_cleanup(monkeypatch, seconds, not_abandoned_before):
    attempt, now = new_attempt(), [0]
    monkeypatch.setattr("django_pgjobs.worker.attempts.monotonic", lambda: now[0])

    with attempt.cleaning_up():
        now[0] = seconds

    assert attempt.not_abandoned_before == not_abandoned_before
