"""The async pool: runs ``async def`` handlers as tasks of one event loop, in its own thread.

Django's ORM is synchronous, so each attempt is assigned one of a few *ORM threads* for its queries
(orm_threads.py). ``LoopWatchdog`` *pings* the loop from another thread, by scheduling a callback,
to find out whether a handler is blocking it.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import threading
from collections import deque
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from datetime import timedelta
from time import monotonic
from typing import Any, Final

from ..attempts import Attempt, add_waiting, take_all
from ..frames import format_stack, stack_of_thread
from ..run.event_loops import prepare_loop
from ..run.outcomes.end_attempt import end_from_outside
from ..run.outcomes.reporting import log_in_thread
from ..run.stacks import Snapshot, locate_task, take_snapshot
from ..watchdog import VitalThread, run_in_thread
from .orm_threads import MAX_ABANDONED, ClosingExecutor, OrmThread

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds that cancelled handlers get to clean up when the worker stops.
_CLEANUP_SECONDS: Final = 2.0

#: Seconds between watchdog checks, and so how long it takes to detect a blocked loop.
_CHECK_EVERY: Final = 1.0

#: Seconds between checks while no handler may start.
_PAUSE: Final = 0.005

Work = Callable[[Attempt], Coroutine[Any, Any, None]]


class LoopPool:
    """Runs each attempt in its own task, up to ``size`` concurrently. See ``Pool``.

    The thread is a daemon, so a handler that blocks it forever can't keep the process alive.
    Attempts that are submitted together share one wake-up.

    Args:
        work: Runs an attempt and ends it. Must not raise.
        threads: How many threads the handlers share for Django's ORM.
        grace: How long a handler may keep running after its timeout.
        longest_block: How long a handler may block the loop.
        on_overdue: Called with an attempt whose handler is still running after the grace period.
        on_stuck: Called once when the loop has been blocked for too long, with the attempt that
            blocks it, if known. Also called, with None, if the loop dies.
        on_stuck_threads: Called when too many ORM threads have been abandoned.
        may_start: See ``PoolDependencies``.
    """

    def __init__(
        self,
        size: int,
        work: Work,
        *,
        threads: int,
        grace: timedelta,
        longest_block: timedelta,
        on_overdue: Callable[[Attempt], None],
        on_stuck: Callable[[Attempt | None], None],
        on_stuck_threads: Callable[[], None],
        may_start: Callable[[float], bool] = lambda timeout: True,
    ) -> None:
        self.size = size
        self._may_start = may_start
        self._work = work
        self._on_stuck = on_stuck
        self._on_stuck_threads = on_stuck_threads
        self._orm_threads = [OrmThread() for _ in range(threads)]
        # Assigns the ORM threads to attempts in turn. None until those threads have started.
        self._orm_thread_cycle: Iterator[OrmThread] | None = None
        self._waiting: deque[Attempt] = deque()
        # When an attempt was last submitted or started.
        self._last_activity = 0.0
        # Each attempt's task and ORM thread. Both the loop's thread and abandon() remove entries.
        self._running: dict[Attempt, tuple[asyncio.Task[None], OrmThread]] = {}
        self._interrupted: set[Attempt] = set()
        self._abandoned: dict[Attempt, OrmThread] = {}
        # Whether may_start() has said no, so that _fill_free_slots() waits for _resume().
        self._is_paused = False
        self._is_stopping = False
        self._has_reported_stuck_threads = False
        self._loop: asyncio.AbstractEventLoop
        self._finished = asyncio.Event()
        self._thread = VitalThread(self._run, name="pgjobs-loop")
        self._watch = LoopWatchdog(
            self,
            grace=grace,
            longest_block=longest_block,
            on_overdue=on_overdue,
            on_stuck=on_stuck,
        )

    @property
    def is_busy(self) -> bool:
        """Whether a handler is running, or is keeping the loop's thread from exiting."""
        if self._running or any(orm_thread.abandoned for orm_thread in self._orm_threads):
            return True
        return self._is_stopping and self._thread.is_alive()

    @property
    def stuck(self) -> int:
        """The number of abandoned handlers that are still running."""
        return len(self._abandoned)

    def start(self) -> None:
        """Start the threads."""
        self._loop = asyncio.new_event_loop()
        prepare_loop(self._loop)
        self._thread.start()
        self._watch.start()

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Run attempts in this order, as slots become free."""
        self._last_activity = monotonic()
        add_waiting(self._waiting, attempts)
        self.call(self._fill_free_slots)

    def begin_drain(self) -> list[Attempt]:
        """Remove and return the attempts that don't have a task yet.

        If one gets a task at the same moment, ``work`` requeues it.
        """
        return take_all(self._waiting)

    def remove_stalled(self, after: float) -> list[Attempt]:
        """Remove and return the attempts that are waiting behind slow handlers.

        If attempts wait although a slot is free, the loop is blocked. LoopWatchdog handles that.
        """
        has_free_slot = len(self._running) < self.size
        if has_free_slot or monotonic() - self._last_activity < after:
            return []
        return take_all(self._waiting)

    def interrupt(self, attempt: Attempt) -> None:
        """Cancel the attempt's task, but only once, so that its handler can clean up."""
        self.call(self._interrupt, attempt)

    def abandon(self, attempt: Attempt) -> str | None:
        """Free the attempt's slot. Return its task's stack, or None if it has finished."""
        task, orm_thread = self._running.pop(attempt, (None, None))
        if task is None or orm_thread is None:
            return None
        self._abandoned[attempt] = orm_thread
        self.call(orm_thread.clean_if_needed)
        self.call(self._fill_free_slots)
        return format_stack(locate_task(task, self._thread.ident))

    def inspect(self, attempt: Attempt) -> Snapshot:
        """Return the stack and log of an attempt's handler."""
        task, _ = self._running.get(attempt, (None, None))
        return take_snapshot(attempt, locate_task(task, self._thread.ident) if task else [])

    def force_stop(self, attempt: Attempt) -> None:
        """Cancel the attempt's task, and abandon it in case it ignores that."""
        task, _ = self._running.get(attempt, (None, None))
        self.abandon(attempt)
        if task is not None:
            self.call(task.cancel)

    def stop(self) -> None:
        """Cancel running handlers and stop the loop. Waits briefly for them to clean up."""
        self._is_stopping = True
        self._watch.stop()
        self.call(self._shut_down)
        self._thread.join(_CLEANUP_SECONDS)

    # Called by LoopWatchdog, in its thread.

    def call(self, callback: Callable[..., object], *args: Any) -> None:
        """Schedule a call in the loop. Does nothing if the loop is closed."""
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(callback, *args)

    def running(self) -> list[Attempt]:
        """Return the attempts that have a task."""
        return list(self._running)

    def current(self) -> tuple[Attempt | None, str]:
        """Return the attempt whose task is executing, if known, and the loop thread's stack."""
        task = asyncio.current_task(self._loop)
        running = self._running.copy()
        # A task that a handler created itself can't be traced to an attempt.
        attempt = next(
            (candidate for candidate, (its_task, _) in running.items() if its_task is task), None
        )
        return attempt, stack_of_thread(self._thread.ident)

    # Called in the loop's thread.

    def sweep(self) -> None:
        """Replace stuck ORM threads, and requeue the attempts whose tasks never ran."""
        for orm_thread in self._orm_threads:
            orm_thread.replace_if_stuck(self._is_done_or_cleaning_up)
        abandoned_threads = sum(orm_thread.abandoned for orm_thread in self._orm_threads)
        if abandoned_threads > MAX_ABANDONED and not self._has_reported_stuck_threads:
            self._has_reported_stuck_threads = True
            self._on_stuck_threads()
            log_in_thread(
                logging.ERROR, "too many sync_to_async calls are stuck, stopping the worker"
            )
        # A task that is cancelled before its first step never runs ``work``, and so never frees
        # its slot. Polling for such tasks is cheaper than a done callback on every task.
        for attempt, (task, _) in list(self._running.items()):
            if task.done():
                end_from_outside(attempt.chunk_members, is_running=True)
                self._free_slot(attempt)

    def _is_done_or_cleaning_up(self, attempt: Attempt) -> bool:
        """Whether an attempt has ended, or its handler can only be cleaning up."""
        time_left = attempt.context.time_left
        is_late = time_left is not None and time_left < timedelta(0)
        is_interrupted = attempt in self._interrupted and not attempt.must_defer_cancellation
        return is_late or is_interrupted or attempt not in self._running

    def _run(self) -> None:
        """Run the loop until the pool stops, and report it if the loop ends before that."""
        runner = asyncio.Runner(loop_factory=lambda: self._loop)
        try:
            self._run_main(runner.get_loop())
        finally:
            self._close(runner)
        if not self._is_stopping:
            self._on_stuck(None)

    def _run_main(self, loop: asyncio.AbstractEventLoop) -> None:
        """Run ``_main`` to its end, and resume the loop whenever a handler breaks out of it."""
        loop.set_default_executor(ClosingExecutor(thread_name_prefix="pgjobs-async"))
        main = loop.create_task(self._main())
        while not main.done():
            try:
                loop.run_until_complete(main)
            except (SystemExit, KeyboardInterrupt, RuntimeError):
                # The first two come from a task that a handler created, and should end only that
                # task. RuntimeError means that a handler stopped the loop. Any other error is the
                # loop's own, such as a closed file descriptor, and would recur immediately.
                if loop.is_closed():
                    raise
                logger.exception("An exception from a task reached the event loop")

    def _close(self, runner: asyncio.Runner) -> None:
        try:
            runner.close()
        except RuntimeError:
            # close() starts a thread to wait for the default executor, which Python 3.12 and later
            # don't allow while the process is exiting. The loop is closed anyway.
            if not self._is_stopping:
                raise

    async def _main(self) -> None:
        for orm_thread in self._orm_threads:
            await orm_thread.open()
        self._orm_thread_cycle = itertools.cycle(self._orm_threads)
        self._fill_free_slots()
        await self._finished.wait()
        for orm_thread in self._orm_threads:
            await orm_thread.close()

    def _fill_free_slots(self) -> None:
        """Start waiting attempts in the free slots, or try again soon if none may start now."""
        if self._orm_thread_cycle is None or self._is_paused:
            return
        # Ask with a timeout of 0, because the loop must not block.
        if not self._may_start(0):
            self._is_paused = True
            self._loop.call_later(_PAUSE, self._resume)
            return
        with suppress(IndexError):  # nothing is waiting, or take_all got there first
            while len(self._running) < self.size:
                self._start(self._waiting.popleft(), next(self._orm_thread_cycle))
                self._last_activity = monotonic()

    def _resume(self) -> None:
        self._is_paused = False
        self._fill_free_slots()

    def _start(self, attempt: Attempt, orm_thread: OrmThread) -> None:
        orm_thread.replace_if_stuck(self._is_done_or_cleaning_up)
        orm_thread.clean_if_needed()
        context = orm_thread.build_job_context(attempt)
        task = self._loop.create_task(self._run_attempt(attempt), context=context)
        self._running[attempt] = task, orm_thread

    async def _run_attempt(self, attempt: Attempt) -> None:
        await self._work(attempt)
        self._free_slot(attempt)

    def _free_slot(self, attempt: Attempt) -> None:
        """Forget an attempt whose task has ended, clean its connections, and start the next."""
        _, orm_thread = self._running.pop(attempt, (None, None))
        self._interrupted.discard(attempt)
        if orm_thread is None:
            # The attempt was abandoned, so its slot is free already. Clean again anyway: the
            # handler may have taken a database lock after abandon(), before its queries were
            # refused.
            if orm_thread := self._abandoned.pop(attempt, None):
                orm_thread.clean_if_needed()
            return
        orm_thread.clean_if_needed()
        self._fill_free_slots()
        self._finish_if_idle()

    def _interrupt(self, attempt: Attempt) -> None:
        task, _ = self._running.get(attempt, (None, None))
        if attempt.is_lost or self._is_stopping:
            attempt.lifecycle.abort(attempt.context)
        if task is not None and attempt not in self._interrupted:
            self._interrupted.add(attempt)
            attempt.handler_context._is_cut_short = True
            # Defer the cancellation, because a task that is cancelled before its first step never
            # runs ``work``. A new task's first step is already scheduled ahead of this callback.
            self._loop.call_soon(task.cancel)

    def _shut_down(self) -> None:
        for attempt in list(self._running):
            self._interrupt(attempt)
        self._finish_if_idle()

    def _finish_if_idle(self) -> None:
        if self._is_stopping and not self._running:
            self._finished.set()


class LoopWatchdog:
    """A watchdog thread that reports handlers that block the loop or outlive their timeout.

    ``LoopPool`` describes the arguments.
    """

    def __init__(
        self,
        pool: LoopPool,
        *,
        grace: timedelta,
        longest_block: timedelta,
        on_overdue: Callable[[Attempt], None],
        on_stuck: Callable[[Attempt | None], None],
    ) -> None:
        self._pool = pool
        self._grace = grace
        self._longest_block = longest_block.total_seconds()
        self._on_overdue = on_overdue
        self._on_stuck = on_stuck
        self._reported_overdue: set[Attempt] = set()
        # When the ping was sent that the loop has yet to answer, or None if there is none.
        self._pinged_at: float | None = None
        self._has_warned = False
        self._has_reported_stuck = False
        self._stopped = threading.Event()
        self._thread = VitalThread(self._run, name="pgjobs-loop-watch")

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread. Does not wait."""
        self._stopped.set()

    def check(self) -> None:
        """Check that the loop answered the last ping, and look for overdue handlers."""
        pinged_at = self._pinged_at
        if pinged_at is not None:
            self._report_blocked_loop(monotonic() - pinged_at)
        else:
            self._pinged_at = monotonic()
            self._pool.call(self._answer_ping)
        overdue = set(filter(self._is_overdue, self._pool.running()))
        for attempt in overdue - self._reported_overdue:
            run_in_thread(self._on_overdue, attempt)
        self._reported_overdue = overdue

    def _is_overdue(self, attempt: Attempt) -> bool:
        time_left = attempt.context.time_left
        return time_left is not None and time_left < -self._grace

    def _run(self) -> None:
        while not self._stopped.wait(_CHECK_EVERY):
            self.check()

    def _answer_ping(self) -> None:
        self._pinged_at = None
        self._has_warned = False
        self._pool.sweep()

    def _report_blocked_loop(self, seconds: float) -> None:
        """Warn once of a loop that is blocked, and call ``on_stuck`` if that lasts too long."""
        must_report_stuck = seconds > self._longest_block and not self._has_reported_stuck
        if self._has_warned and not must_report_stuck:
            return
        attempt, stack = self._pool.current()
        if must_report_stuck:
            self._has_reported_stuck = True
            self._on_stuck(attempt)
        if not self._has_warned:
            self._has_warned = True
            log_in_thread(
                logging.WARNING,
                "The event loop is blocked: id=%s name=%s for_s=%.1f. All other async jobs are "
                "waiting. Await slow calls, or wrap them in asyncio.to_thread(). Stack:\n%s",
                attempt.job.id if attempt else None,
                attempt.job.job_name if attempt else None,
                seconds,
                stack,
            )
