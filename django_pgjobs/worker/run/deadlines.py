"""Timeouts for sync handlers: a timer thread raises JobTimeout in the handler's thread.

The exception arrives at the thread's next safe bytecode (interrupts.py), so a handler that is
inside a C call sees it only when the call returns. A handler that is still running after the grace
period is reported as overdue, and pools/stuck_handlers.py abandons it.

The next bytecode may belong to a destructor, or to a weakref or garbage collector callback. Python
swallows their exceptions after passing them to ``sys.unraisablehook``, so a hook there detects the
lost timeout and raises it again.

Known limit on Python 3.11: a thread that fails to start leaves its state registered under the id
of the thread that tried to start it, and receives that thread's exceptions. A handler in that
thread never gets its timeout.
"""

from __future__ import annotations

import heapq
import itertools
import sys
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from datetime import timedelta
from typing import Final, Protocol, Self

from ...definitions.attempts.timeouts import monotonic, uninterruptible
from ...exceptions import JobTimeout
from ..process_changes import once, patch
from ..watchdog import StallDetector, VitalThread, run_aside
from .interrupts import Interrupt

#: Rebuild the heap only when it has more stale entries than this.
_MIN_STALE_ENTRIES: Final = 100
#: Seconds before a lost timeout is raised again, so that the callback that lost it can finish.
_RAISE_AGAIN_AFTER: Final = 0.02

#: The deadline that last raised JobTimeout in each thread, by thread id.
_interrupted: Final[dict[int, Deadline]] = {}


class Deadline:
    """A context manager that limits how long its block may run.

    JobTimeout is raised inside the block or not at all, never after it.

    Args:
        seconds: The time limit, or None for no limit.
        is_wanted: Returns False if the block has noticed the timeout by itself.
        around: Returns a context manager in which to interrupt the thread with this id.
    """

    def __init__(
        self,
        watch: DeadlineWatch,
        seconds: float | None,
        *,
        is_wanted: Callable[[], bool] = lambda: True,
        around: Callable[[int], AbstractContextManager[object]] = nullcontext,
    ) -> None:
        self._watch = watch
        self._seconds = seconds
        self._is_wanted = is_wanted
        self._around = around
        self._lock = threading.Lock()
        self._thread_id: int | None = None
        self.has_passed = False

    @uninterruptible
    def __enter__(self) -> Self:
        if self._seconds is not None:
            self._thread_id = threading.get_ident()
            self._watch.add(monotonic() + self._seconds, self)
        return self

    @uninterruptible
    def __exit__(self, *error: object) -> None:
        if self._seconds is None:
            return
        with self._lock:
            self._thread_id = None
        if self.has_passed:
            _interrupted.pop(threading.get_ident(), None)
        else:
            # These refer to the job, and the heap keeps a dropped deadline for a while.
            self._is_wanted, self._around = lambda: False, nullcontext
        self._watch.drop(self)

    def expire(self) -> None:
        """Raise JobTimeout if the block is still running."""
        with self._lock:
            if (thread_id := self._thread_id) is None:
                return
            self.has_passed = True
            _interrupted[thread_id] = self
        run_aside(self._interrupt, thread_id)

    def raise_again(self) -> None:
        """Raise JobTimeout again shortly, unless the block has finished by then."""
        self._watch.add(monotonic() + _RAISE_AGAIN_AFTER, Alarm(self.expire))

    def _interrupt(self, thread_id: int) -> None:
        def is_wanted() -> bool:
            return self._thread_id is not None and self._is_wanted()

        with self._around(thread_id):
            Interrupt(thread_id, JobTimeout, self._lock, is_wanted).send()


@dataclass(slots=True, eq=False)
class Alarm:
    """Calls a function in the timer thread when it expires. It must not block or raise."""

    callback: Callable[[], object]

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
        self._numbers = itertools.count(1)
        self._is_stopped = False
        self._thread = VitalThread(self._run, name="pgjobs-deadlines")
        # The number of the deadline that is being expired.
        self._expiring: int | None = None

    def stall_detector(self, limit: timedelta) -> StallDetector:
        """Return a detector of a deadline that stays due for longer than ``limit``."""
        return StallDetector(self._thread, self._progress, limit)

    def _progress(self) -> int | None:
        # Without the lock, which may be what the thread is waiting for.
        due = (number for at, number, _ in self._heap[:1] if at <= monotonic())
        return self._expiring or next(due, None)

    def add(self, at: float, deadline: Expirable) -> None:
        """Expire ``deadline`` when the monotonic clock reaches ``at``."""
        with self._changed:
            heapq.heappush(self._heap, (at, next(self._numbers), deadline))
            if self._thread.ident is None:
                _catch_lost_timeouts()
                self._thread.start()
            elif self._heap[0][2] is deadline:
                self._changed.notify()

    def drop(self, deadline: Expirable) -> None:
        """Cancel a deadline that is no longer needed.

        The heap is rebuilt once most of its entries are stale. Until then, an alarm must not keep
        its job in memory.
        """
        if isinstance(deadline, Alarm):
            deadline.callback = lambda: None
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
                _, self._expiring, deadline = heapq.heappop(self._heap)
                is_dropped = deadline in self._dropped
                self._dropped.discard(deadline)
            if not is_dropped:
                deadline.expire()
            self._expiring = None

    def _is_due(self) -> bool:
        return bool(self._heap) and self._heap[0][0] <= monotonic()


@once
def _catch_lost_timeouts() -> None:
    """Install a ``sys.unraisablehook`` that raises lost timeouts again and passes on the rest."""
    previous = sys.unraisablehook

    def hook(lost: sys.UnraisableHookArgs) -> None:
        deadline = _interrupted.get(threading.get_ident())
        if deadline is not None and issubclass(lost.exc_type, JobTimeout):
            deadline.raise_again()
        else:
            previous(lost)

    patch(sys, "unraisablehook", hook)
