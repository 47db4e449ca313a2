"""Timeouts for sync handlers: a timer thread raises JobTimeout in the handler's thread.

``PyThreadState_SetAsyncExc`` delivers the exception at the thread's next bytecode, so a handler
that is inside a C call sees it only when the call returns. A handler that is still running after
the grace period is reported as overdue, and pools/stuck_handlers.py abandons it.
See https://docs.python.org/3/c-api/threads.html

The next bytecode may belong to a destructor, or to a weakref or garbage collector callback. Python
swallows their exceptions after passing them to ``sys.unraisablehook``, so a hook there detects the
lost timeout and raises it again.

Known limit on Python 3.11: a thread that fails to start leaves its state registered under the id
of the thread that tried to start it, and receives that thread's exceptions. A handler in that
thread never gets its timeout.
"""

from __future__ import annotations

import ctypes
import heapq
import itertools
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, partial
from types import TracebackType
from typing import Final, Protocol, Self

from ...exceptions import JobTimeout
from ..watchdog import VitalThread

#: Hidden from freezegun, which would freeze it for a test's handler but not for the timer.
monotonic: Final = partial(time.monotonic)

#: Rebuild the heap only when it has more stale entries than this.
_MIN_STALE_ENTRIES: Final = 1_000
#: Seconds before a lost timeout is raised again, so that the callback that lost it can finish.
_RAISE_AGAIN_AFTER: Final = 0.02

#: The deadline that last raised JobTimeout in each thread, by thread id.
_interrupted: Final[dict[int, Deadline]] = {}


class Deadline:
    """A context manager that limits how long its block may run.

    JobTimeout is raised inside the block or not at all, never after it.

    Args:
        seconds: The time limit, or None for no limit.
        grace: Further seconds after which a block that is still running is overdue.
        on_overdue: Called once, in the timer thread, when the block is overdue.
        interrupts: Whether to raise JobTimeout. If False, the deadline only calls ``on_overdue``.
    """

    def __init__(
        self,
        watch: DeadlineWatch,
        seconds: float | None,
        *,
        grace: float = 0.0,
        on_overdue: Callable[[], None] | None = None,
        interrupts: bool = True,
    ) -> None:
        self._watch = watch
        self._seconds = seconds
        self._grace = grace
        self._on_overdue = on_overdue
        self._interrupts = interrupts
        self._lock = threading.Lock()
        self._thread_id: int | None = None
        self.has_passed = False

    def __enter__(self) -> Self:
        if self._seconds is not None:
            self._thread_id = threading.get_ident()
            self._watch.add(monotonic() + self._seconds, self)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._seconds is None:
            return
        with self._lock:
            self._thread_id = None
            if self.has_passed and self._interrupts:
                _interrupted.pop(threading.get_ident(), None)
                if not isinstance(error, JobTimeout):
                    # The exception may be pending but not yet delivered, so clear it.
                    _set_async_exception(threading.get_ident(), None)
        self._watch.drop(self)

    def expire(self) -> None:
        """Raise JobTimeout if the block is still running. On the second call, report it."""
        with self._lock:
            if self._thread_id is None:
                return
            is_overdue, self.has_passed = self.has_passed, True
            if not is_overdue and self._interrupts:
                _interrupted[self._thread_id] = self
                _set_async_exception(self._thread_id, JobTimeout)
        if is_overdue and self._on_overdue is not None:
            self._on_overdue()
        elif self._on_overdue is not None:
            self._watch.add(monotonic() + self._grace, self)

    def raise_again(self) -> None:
        """Raise JobTimeout again shortly, unless the block has finished by then."""
        self._watch.add(monotonic() + _RAISE_AGAIN_AFTER, Alarm(self._raise))

    def _raise(self) -> None:
        with self._lock:
            if self._thread_id is not None:
                _set_async_exception(self._thread_id, JobTimeout)


@dataclass(frozen=True, slots=True)
class Alarm:
    """Calls a function in the timer thread when it expires. It must not block or raise."""

    callback: Callable[[], None]

    def expire(self) -> None:
        """Call the function."""
        self.callback()


class Expirable(Protocol):
    """Something that a DeadlineWatch can schedule."""

    def expire(self) -> None:
        """Called when the time is up."""


class DeadlineWatch:
    """A timer thread that expires deadlines. It starts when the first one is added."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._heap: list[tuple[float, int, Expirable]] = []
        self._dropped: set[Expirable] = set()
        self._numbers = itertools.count()
        self._is_stopped = False
        self._thread: threading.Thread | None = None

    def add(self, at: float, deadline: Expirable) -> None:
        """Expire ``deadline`` when the monotonic clock reaches ``at``."""
        with self._changed:
            heapq.heappush(self._heap, (at, next(self._numbers), deadline))
            if self._thread is None:
                _catch_lost_timeouts()
                self._thread = VitalThread(self._run, name="pgjobs-deadlines")
                self._thread.start()
            elif self._heap[0][2] is deadline:
                self._changed.notify()

    def drop(self, deadline: Expirable) -> None:
        """Cancel a deadline that is no longer needed.

        The heap is rebuilt once most of its entries are stale. Otherwise a job that takes a second
        would stay in memory for the length of its timeout.
        """
        with self._changed:
            self._dropped.add(deadline)
            if len(self._dropped) > max(_MIN_STALE_ENTRIES, len(self._heap) // 2):
                self._heap = [entry for entry in self._heap if entry[2] not in self._dropped]
                heapq.heapify(self._heap)
                self._dropped.clear()

    def stop(self) -> None:
        """Stop the thread. Pending deadlines never expire."""
        with self._changed:
            self._is_stopped = True
            self._changed.notify()

    def _run(self) -> None:
        while True:
            with self._changed:
                while not self._is_stopped and not self._is_due():
                    wait = self._heap[0][0] - monotonic() if self._heap else None
                    self._changed.wait(wait)
                if self._is_stopped:
                    return
                _, _, deadline = heapq.heappop(self._heap)
                is_dropped = deadline in self._dropped
                self._dropped.discard(deadline)
            if not is_dropped:
                deadline.expire()

    def _is_due(self) -> bool:
        return bool(self._heap) and self._heap[0][0] <= monotonic()


@cache
def _catch_lost_timeouts() -> None:
    """Install a ``sys.unraisablehook`` that raises lost timeouts again and passes on the rest."""
    previous = sys.unraisablehook

    def hook(lost: sys.UnraisableHookArgs) -> None:
        deadline = _interrupted.get(threading.get_ident())
        if deadline is not None and issubclass(lost.exc_type, JobTimeout):
            deadline.raise_again()
        else:
            previous(lost)

    sys.unraisablehook = hook


def raise_timeout_in(thread_id: int) -> None:
    """Raise JobTimeout in a thread that has been abandoned, wherever it is."""
    _set_async_exception(thread_id, JobTimeout)


def _set_async_exception(thread_id: int, kind: type[BaseException] | None) -> None:
    argument = ctypes.py_object(kind) if kind is not None else None
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread_id), argument)
