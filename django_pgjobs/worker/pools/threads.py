"""The thread pool: runs handlers in threads of the worker process."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from time import monotonic

from ..attempts import Attempt
from ..watchdog import VitalThread, stack_of_thread


class ThreadPool:
    """A fixed number of threads that take attempts from one queue, in order. See ``Pool``.

    The threads are daemons, so a handler that never returns can't keep the process alive after
    the worker has requeued its job.

    A thread can't be killed, so a stuck one is abandoned: a new thread takes its slot, and the old
    one exits if its handler ever returns.

    Args:
        work: Called with each attempt, in one of the threads. Must not raise.
    """

    def __init__(self, size: int, work: Callable[[Attempt], None]) -> None:
        self.size = size
        self._work = work
        self._waiting: SimpleQueue[Attempt | None] = SimpleQueue()
        self._running: dict[int, Attempt] = {}
        self._abandoned: set[int] = set()
        self._leaving = threading.Lock()
        self._numbers = itertools.count(1)
        # When an attempt was last submitted or started.
        self._last_activity = 0.0

    @property
    def is_busy(self) -> bool:
        """Whether any thread is running a handler."""
        return bool(self._running)

    @property
    def stuck(self) -> int:
        """The number of abandoned threads that are still running."""
        return len(self._abandoned)

    def start(self) -> None:
        """Start the threads."""
        for _ in range(self.size):
            self._add_thread()

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Run attempts in this order, as threads become free."""
        self._last_activity = monotonic()
        for attempt in attempts:
            self._waiting.put(attempt)

    def begin_drain(self) -> list[Attempt]:
        """Remove and return the attempts that haven't started.

        If a thread takes one at the same moment, ``work`` requeues it: see factory.py.
        """
        return self._take_waiting()

    def _take_waiting(self) -> list[Attempt]:
        taken: list[Attempt] = []
        with suppress(Empty):
            while True:
                attempt = self._waiting.get_nowait()
                if attempt is not None:
                    taken.append(attempt)
        return taken

    def remove_stalled(self, after: float) -> list[Attempt]:
        """Remove and return the attempts that are waiting behind slow handlers."""
        if self._waiting.empty() or monotonic() - self._last_activity < after:
            return []
        waiting = self._take_waiting()
        free = max(0, self.size - len(self._running) + len(self._abandoned))
        self.submit(waiting[:free])
        return waiting[free:]

    def interrupt(self, attempt: Attempt) -> None:
        """Do nothing: a thread can't be stopped. Its handler can check ``is_cancelled``."""

    def abandon(self, attempt: Attempt) -> str | None:
        """Replace the attempt's thread. Return its stack, or None if the attempt has finished."""
        with self._leaving:
            threads = [ident for ident, running in self._running.items() if running is attempt]
            if not threads:
                return None
            self._abandoned.update(threads)
        self._add_thread()
        return stack_of_thread(threads[0])

    def stop(self) -> None:
        """Let each thread exit as soon as it is idle. Does not wait."""
        for _ in range(self.size):
            self._waiting.put(None)

    def _add_thread(self) -> None:
        name = f"pgjobs-handler-{next(self._numbers)}"
        VitalThread(self._run, name=name).start()

    def _run(self) -> None:
        ident = threading.get_ident()
        while True:
            attempt = self._waiting.get()
            if attempt is None:
                return
            self._running[ident] = attempt
            self._last_activity = monotonic()
            self._work(attempt)
            with self._leaving:
                del self._running[ident]
                if ident in self._abandoned:
                    self._abandoned.discard(ident)
                    return
