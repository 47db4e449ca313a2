"""The thread pool: runs handlers in threads of the worker process."""

from __future__ import annotations

import itertools
import threading
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from queue import SimpleQueue
from time import monotonic

from ...exceptions import JobTimeout
from ..attempts import Attempt, add_waiting, take_all
from ..frames import locate_thread, stack_of_thread
from ..run.connections.cleanup import close_connections
from ..run.handler_call import call
from ..run.slots import repair_slot, return_pooled_connections
from ..run.stacks import Snapshot, cancel_noted_task, is_inside, take_snapshot
from ..run.stopping.interrupts import Interrupt
from ..run.stopping.starters import fence
from ..watchdog import CHECK_EVERY, VitalThread, run_in_thread


class ThreadPool:
    """A fixed number of threads that take attempts from one queue, in order. See ``Pool``.

    The threads are daemons, so a handler that never returns can't keep the process alive after
    the worker has requeued its job.

    A thread can't be killed, so a stuck one is abandoned: a new thread takes its slot, and the old
    one exits if its handler ever returns.

    Args:
        work: Called with each attempt, in one of the threads: ``Execution.run``. Must not raise.
        may_start: See ``PoolDependencies``.
    """

    def __init__(
        self,
        size: int,
        work: Callable[[Attempt], None],
        may_start: Callable[[float], bool] = lambda timeout: True,
    ) -> None:
        self.size = size
        self._may_start = may_start
        self._work = work
        self._waiting = deque[Attempt]()
        # Each item wakes a thread: True to take an attempt, and False to exit.
        self._wake_ups: SimpleQueue[bool] = SimpleQueue()
        # The attempt of each busy thread, by thread id. This includes abandoned threads.
        self._running: dict[int, Attempt] = {}
        self._abandoned: set[int] = set()
        # Keeps abandon() from replacing a thread that is just finishing its attempt.
        self._abandon_lock = threading.Lock()
        self._thread_numbers = itertools.count(1)
        # When an attempt was last submitted or started.
        self._last_activity = 0.0
        # The thread that last started an attempt.
        self._last_started_thread = 0

    @property
    def is_busy(self) -> bool:
        """Whether any thread is running a handler."""
        return bool(self._running)

    @property
    def stuck(self) -> int:
        """The number of abandoned threads that are still running."""
        return len(self._abandoned)

    def list_gil_suspects(self) -> dict[int, Attempt]:
        """Return the running attempts by thread id, if they may have competed for the GIL.

        The result is empty if only one is running, and no other job has started since it did.
        """
        running = self._running.copy()
        if len(running) > 1 or self._last_started_thread not in running:
            return running
        return {}

    def start(self) -> None:
        """Start the threads."""
        for _ in range(self.size):
            self._add_thread()

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Run attempts in this order, as threads become free."""
        self._last_activity = monotonic()
        add_waiting(self._waiting, attempts)
        for _ in attempts:
            self._wake_ups.put(True)

    def begin_drain(self) -> list[Attempt]:
        """Remove and return the attempts that haven't started.

        If a thread takes an attempt at the same moment, ``work`` requeues that attempt.
        """
        return take_all(self._waiting)

    def remove_stalled(self, after: float) -> list[Attempt]:
        """Remove and return the attempts that are waiting behind slow handlers."""
        if not self._waiting or monotonic() - self._last_activity < after:
            return []
        waiting = take_all(self._waiting)
        # Keep as many as there are idle threads.
        busy_threads = len(self._running) - len(self._abandoned)
        idle_threads = max(0, self.size - busy_threads)
        self.submit(waiting[:idle_threads])
        return waiting[idle_threads:]

    def interrupt(self, attempt: Attempt) -> None:
        """Do nothing: a thread can't be stopped. Its handler can check ``is_cancelled``."""

    def abandon(self, attempt: Attempt) -> str | None:
        """Replace the attempt's thread. Return its stack, or None if the attempt has finished."""
        with self._abandon_lock:
            ident = self._find_thread(attempt)
            if ident is None or ident in self._abandoned:
                return None
            self._abandoned.add(ident)
        self._add_thread()
        return stack_of_thread(ident)

    def inspect(self, attempt: Attempt) -> Snapshot:
        """Return the stack and log of an attempt's handler."""
        return take_snapshot(attempt, locate_thread(self._find_thread(attempt)))

    def force_stop(self, attempt: Attempt) -> None:
        """Abandon the attempt's thread, and interrupt its handler as a timeout would."""
        self.abandon(attempt)
        ident = self._find_thread(attempt)
        if ident is None:
            return
        # An async handler that runs in this pool has a task, and cancelling that is enough.
        if cancel_noted_task(attempt.handler_context):
            return
        # In a shutdown, raise SystemExit: the handler might report JobTimeout as a failure.
        is_shutdown = attempt.context.is_stopping and not attempt.is_lost
        kind = SystemExit if is_shutdown else JobTimeout

        def is_wanted() -> bool:
            return self._running.get(ident) is attempt and is_inside(ident, call.__code__)

        # Once the exception is sent, refuse the attempt's queries. Neither a library call that is
        # still finishing nor the handler's cleanup code may write to the database.
        refuse_queries = partial(fence, attempt.handler_context, with_tasks=False)
        interrupt = Interrupt(ident, kind, threading.Lock(), is_wanted, on_hook_set=refuse_queries)
        run_in_thread(interrupt.send, within=0.5)

    def _find_thread(self, attempt: Attempt) -> int | None:
        running = self._running.copy()
        return next((ident for ident, candidate in running.items() if candidate is attempt), None)

    def stop(self) -> None:
        """Let each thread exit as soon as it is idle. Does not wait."""
        for _ in range(self.size):
            self._wake_ups.put(False)

    def _add_thread(self) -> None:
        name = f"pgjobs-handler-{next(self._thread_numbers)}"
        VitalThread(self._run, name=name).start()

    def _run(self) -> None:
        ident = threading.get_ident()
        try:
            self._take_attempts(ident)
        except (JobTimeout, SystemExit):
            # force_stop() raised it just as the handler returned.
            if ident not in self._abandoned:
                raise
        with self._abandon_lock:
            self._running.pop(ident, None)
            self._abandoned.discard(ident)
        # An open connection would keep a test runner from dropping its database.
        close_connections()

    def _take_attempts(self, ident: int) -> None:
        """Run attempts until the pool stops, or this thread has been abandoned."""
        while True:
            if not self._may_start(CHECK_EVERY):
                continue
            should_continue = self._wake_ups.get()
            if not should_continue:
                return
            try:
                attempt = self._waiting.popleft()
            except IndexError:  # begin_drain() or remove_stalled() has taken the attempt
                continue
            self._last_started_thread = ident
            self._running[ident] = attempt
            self._last_activity = monotonic()
            # Before and after each job, clean up what handlers have left, such as the pooled
            # connections of their finished threads.
            return_pooled_connections()
            self._work(attempt)
            repair_slot(attempt)
            with self._abandon_lock:
                del self._running[ident]
                if ident in self._abandoned:
                    return
