"""Event loop pool: run ``async def`` handlers as tasks of one loop, in a thread of its own."""

from __future__ import annotations

import asyncio
import itertools
import logging
import threading
import traceback
from collections import deque
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from datetime import timedelta
from time import monotonic
from typing import Any, Final

from ...store.finish import AttemptOutcome
from ..attempts import Attempt
from ..run.endings import released
from ..watchdog import VitalThread, stack_of_thread
from .lanes import ClosingExecutor, Lane

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds in which cancelled handlers may end when the worker stops.
_LAST_MOMENT: Final = 2.0

#: Seconds between two checks of the watchdog, and so after which a block is detected.
_CHECK_EVERY: Final = 1.0

Work = Callable[[Attempt], Coroutine[Any, Any, AttemptOutcome]]
FinishAll = Callable[[Sequence[tuple[Attempt, AttemptOutcome]]], None]


class LoopPool:
    """Runs each attempt in a task of its own, up to ``size`` at a time.

    The thread is a daemon: a handler that blocks it for ever cannot keep the process alive. Costs
    are shared between jobs: one wake-up for all that are submitted together, one call of
    ``finish_all`` for all that end in one turn of the loop.

    Args:
        size: tasks at a time.
        work: executes an attempt and returns its outcome. Must not raise.
        finish_all: takes outcomes, in the loop's thread.
        threads: how many threads the handlers share for Django's ORM.
        grace: how long a handler may go on after its timeout.
        longest_block: how long a handler may block the loop.
        on_overdue: called with an attempt whose handler has not ended after its grace.
        on_stuck: called when the loop was blocked for too long, with the attempt whose handler
            blocks it if that is known; or with None when the loop has ended.
    """

    def __init__(
        self,
        size: int,
        work: Work,
        finish_all: FinishAll,
        *,
        threads: int,
        grace: timedelta,
        longest_block: timedelta,
        on_overdue: Callable[[Attempt], None],
        on_stuck: Callable[[Attempt | None], None],
    ) -> None:
        self.size = size
        self._work = work
        self._finish_all = finish_all
        self._on_stuck = on_stuck
        self._lanes = [Lane() for _ in range(threads)]
        self._turns: Iterator[Lane] | None = None
        self._waiting: deque[Attempt] = deque()
        # When attempts last came or began.
        self._moved_at = 0.0
        # Changed in the loop's thread and by write_off. pop() decides which of them ends an
        # attempt.
        self._running: dict[Attempt, tuple[asyncio.Task[None], Lane]] = {}
        self._interrupted: set[Attempt] = set()
        self._written_off: set[Attempt] = set()
        self._outcomes: list[tuple[Attempt, AttemptOutcome]] = []
        self._is_ending = False
        self._loop: asyncio.AbstractEventLoop
        self._free = asyncio.Event()
        self._thread = VitalThread(self._run, name="pgjobs-loop")
        self._watch = LoopWatch(
            self,
            grace=grace,
            longest_block=longest_block,
            on_overdue=on_overdue,
            on_stuck=on_stuck,
        )

    @property
    def is_busy(self) -> bool:
        """True while a handler runs, or when one keeps the loop's thread from ending."""
        return bool(self._running) or (self._is_ending and self._thread.is_alive())

    @property
    def stuck(self) -> int:
        """Handlers that were written off and have not ended."""
        return len(self._written_off)

    def start(self) -> None:
        """Start the threads."""
        self._loop = asyncio.new_event_loop()
        self._thread.start()
        self._watch.start()

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Run attempts, in this order, as capacity becomes free."""
        self._moved_at = monotonic()
        self._waiting.extend(attempts)
        self.call(self._fill)

    def begin_drain(self) -> list[Attempt]:
        """Remove and return the attempts that have no task.

        What gets one at this moment is released: see factory.py.
        """
        return self._take_waiting()

    def _take_waiting(self) -> list[Attempt]:
        taken: list[Attempt] = []
        with suppress(IndexError):
            while True:
                taken.append(self._waiting.popleft())
        return taken

    def remove_stalled(self, after: float) -> list[Attempt]:
        """Remove and return attempts that wait behind handlers that take long.

        None while there is free capacity: then a handler blocks the loop, which the loop's
        watchdog handles.
        """
        is_free = len(self._running) < self.size
        if is_free or monotonic() - self._moved_at < after:
            return []
        return self._take_waiting()

    def interrupt(self, attempt: Attempt) -> None:
        """Cancel the task of an attempt, once: its handler may take its time to clean up."""
        self.call(self._interrupt, attempt)

    def write_off(self, attempt: Attempt) -> str | None:
        """Stop counting the task that runs ``attempt``, so that another may start.

        Returns:
            Its stack, as text; None if it does not run any more.
        """
        task, _ = self._running.pop(attempt, (None, None))
        if task is None:
            return None
        self._written_off.add(attempt)
        self.call(self._fill)
        return self.stack_of(task)

    def stop(self) -> None:
        """Cancel running handlers and end the loop. Waits a moment for them to clean up."""
        self._is_ending = True
        self._watch.stop()
        self.call(self._begin_end)
        self._thread.join(_LAST_MOMENT)

    # For the watchdog, in its thread.

    def call(self, callback: Callable[..., object], *args: Any) -> None:
        """Schedule a call in the loop; ignored if the loop has ended."""
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(callback, *args)

    def running(self) -> list[Attempt]:
        """Return the attempts that have a task."""
        return list(self._running)

    def current(self) -> tuple[Attempt | None, str]:
        """Return the attempt whose task runs now, if that is known, and the thread's stack."""
        task = asyncio.current_task(self._loop)
        running = self._running.copy()
        # A task that a handler has started itself belongs to no known attempt.
        attempt = next((one for one, (its, _) in running.items() if its is task), None)
        return attempt, stack_of_thread(self._thread.ident)

    def stack_of(self, task: asyncio.Task[None]) -> str:
        """Return the stack of a task, as text."""
        if asyncio.current_task(self._loop) is task:
            return stack_of_thread(self._thread.ident)
        frames = [(frame, frame.f_lineno) for frame in _frames(task.get_coro())]
        return "".join(traceback.StackSummary.extract(frames).format())

    # In the loop's thread.

    def sweep(self) -> None:
        """Release attempts whose tasks were cancelled before their first step.

        Such a task ends without running ``work``. Polling for them costs less than a callback at
        the end of each task.
        """
        for attempt, (task, _) in list(self._running.items()):
            if task.done():
                self._note(attempt, released(attempt))
                self._finish_all([(one, released(one)) for one in attempt.together[1:]])

    def _run(self) -> None:
        runner = asyncio.Runner(loop_factory=lambda: self._loop)
        try:
            self._run_main(runner.get_loop())
        finally:
            self._close(runner)
        if not self._is_ending:
            self._on_stuck(None)

    def _run_main(self, loop: asyncio.AbstractEventLoop) -> None:
        loop.set_default_executor(ClosingExecutor(thread_name_prefix="pgjobs-async"))
        main = loop.create_task(self._main())
        while not main.done():
            try:
                loop.run_until_complete(main)
            except (SystemExit, KeyboardInterrupt, RuntimeError):
                # The first two come from a task that a handler has started. They end that task
                # and not the loop; nor does a handler that stops the loop. Any other error is
                # the loop's own, for instance of a closed descriptor, and would come again at
                # once.
                if loop.is_closed():
                    raise
                logger.exception("A task raised an exception through the event loop")

    def _close(self, runner: asyncio.Runner) -> None:
        try:
            runner.close()
        except RuntimeError:
            # It waits for the threads of the default executor in another thread, which a process
            # that is exiting cannot start from Python 3.12 on. The loop is closed all the same.
            if not self._is_ending:
                raise

    async def _main(self) -> None:
        for lane in self._lanes:
            await lane.open()
        self._turns = itertools.cycle(self._lanes)
        self._fill()
        await self._free.wait()
        for lane in self._lanes:
            await lane.close()

    def _fill(self) -> None:
        if self._turns is None:
            return
        with suppress(IndexError):  # none waits, or _take_waiting was faster
            while len(self._running) < self.size:
                self._begin(self._waiting.popleft(), next(self._turns))
                self._moved_at = monotonic()

    def _begin(self, attempt: Attempt, lane: Lane) -> None:
        task = self._loop.create_task(self._run_attempt(attempt), context=lane.context_of_job())
        self._running[attempt] = task, lane

    async def _run_attempt(self, attempt: Attempt) -> None:
        self._note(attempt, await self._work(attempt))

    def _note(self, attempt: Attempt, outcome: AttemptOutcome) -> None:
        _, lane = self._running.pop(attempt, (None, None))
        self._interrupted.discard(attempt)
        if lane is None:
            self._written_off.discard(attempt)
            return
        lane.clean_if_needed()
        if not self._outcomes:
            self._loop.call_soon(self._flush)
        self._outcomes.append((attempt, outcome))

    def _flush(self) -> None:
        outcomes, self._outcomes = self._outcomes, []
        self._finish_all(outcomes)
        self._fill()
        self._end_if_free()

    def _interrupt(self, attempt: Attempt) -> None:
        task, _ = self._running.get(attempt, (None, None))
        if task is not None and attempt not in self._interrupted:
            self._interrupted.add(attempt)
            # Not at once: a task that is cancelled before its first step never runs ``work``. The
            # first step of a new task is already scheduled, before this call.
            self._loop.call_soon(task.cancel)

    def _begin_end(self) -> None:
        for attempt in list(self._running):
            self._interrupt(attempt)
        self._end_if_free()

    def _end_if_free(self) -> None:
        if self._is_ending and not self._running and not self._outcomes:
            self._free.set()


def _frames(awaited: Any) -> Iterator[Any]:
    """Yield the frames of a suspended coroutine, the outermost first."""
    while awaited is not None:
        for name, waits_for in _KINDS:
            if (frame := getattr(awaited, name, None)) is not None:
                yield frame
                awaited = getattr(awaited, waits_for)
                break
        else:
            return


#: Attributes of coroutines, generators and async generators: the frame, and the awaited object.
_KINDS: Final = (("cr_frame", "cr_await"), ("gi_frame", "gi_yieldfrom"), ("ag_frame", "ag_await"))


class LoopWatch:
    """Watchdog thread: reports handlers that block the loop, or go on after their timeout.

    Args:
        loop: to check.
        grace: how long a handler may go on after its timeout.
        longest_block: how long a handler may block the loop.
        on_overdue: called with an attempt whose handler has not ended after its grace.
        on_stuck: called once when the loop was blocked for longer, with the attempt whose handler
            blocks it, if that is known.
    """

    def __init__(
        self,
        loop: LoopPool,
        *,
        grace: timedelta,
        longest_block: timedelta,
        on_overdue: Callable[[Attempt], None],
        on_stuck: Callable[[Attempt | None], None],
    ) -> None:
        self._loop = loop
        self._grace = grace
        self._longest_block = longest_block.total_seconds()
        self._on_overdue = on_overdue
        self._on_stuck = on_stuck
        self._pinged_at: float | None = None
        self._has_warned = False
        self._is_stuck = False
        self._stopped = threading.Event()
        self._thread = VitalThread(self._run, name="pgjobs-loop-watch")

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """End the thread. Does not wait."""
        self._stopped.set()

    def check(self) -> None:
        """Check once whether the loop has responded since the last check, and for overdue jobs."""
        pinged_at = self._pinged_at
        running = self._loop.running()
        if pinged_at is not None:
            self._note_block(monotonic() - pinged_at)
        elif running:
            self._pinged_at = monotonic()
            self._loop.call(self._note_response)
        for attempt in running:
            left = attempt.context.time_left
            if left is not None and left < -self._grace:
                self._on_overdue(attempt)

    def _run(self) -> None:
        while not self._stopped.wait(_CHECK_EVERY):
            self.check()

    def _note_response(self) -> None:
        self._pinged_at = None
        self._has_warned = False
        self._loop.sweep()

    def _note_block(self, seconds: float) -> None:
        is_stuck = seconds > self._longest_block and not self._is_stuck
        if self._has_warned and not is_stuck:
            return
        attempt, stack = self._loop.current()
        if not self._has_warned:
            self._has_warned = True
            logger.warning(
                "The event loop is blocked: id=%s name=%s for_s=%.1f. All its other jobs have to "
                "wait. Await slow calls, or declare the job with pool='threads'. Its stack:\n%s",
                attempt and attempt.job.id,
                attempt and attempt.job.job_name,
                seconds,
                stack,
            )
        if is_stuck:
            self._is_stuck = True
            self._on_stuck(attempt)
