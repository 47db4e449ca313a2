"""Watchdog: end the worker when one of its own threads has died or hangs.

Errors that can be expected are handled in each thread's loop. When another one ends a thread, such
as a lack of memory or a fault of ours, the rest of the worker would go on for ever: renew leases
of jobs that nobody runs, or sit beside a full queue. A thread that hangs, in a receiver of the
project's or in a log handler whose reader is gone, does the same harm and raises nothing. In both
cases the process ends, for its manager to start another.

Also here is what a process can report about its own health: stacks of threads, and its memory.
"""

from __future__ import annotations

import logging
import os
import sys
import threading
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds between two checks of a thread for a stall.
CHECK_EVERY: Final = 1.0

#: Callbacks for the death of a thread; only the last is called. Empty while there is no worker.
_on_death: Final[list[Callable[[], None]]] = []


class VitalThread(threading.Thread):
    """A daemon thread whose death by an error ends the worker.

    Args:
        target: what it does.
        name: of the thread.
        args: of ``target``.
    """

    def __init__(
        self, target: Callable[..., object], *, name: str, args: Iterable[Any] = ()
    ) -> None:
        super().__init__(target=target, name=name, args=args, daemon=True)

    def run(self) -> None:
        """Call the target, and report its death.

        Not left to ``threading.excepthook``, which a handler or a library may replace, and which
        ignores SystemExit.
        """
        try:
            super().run()
        except BaseException:
            if not _on_death:
                raise
            # First: logging may be what failed.
            _on_death[-1]()
            logger.critical(
                "a thread has died of an error, so the worker stops: thread=%s",
                self.name,
                exc_info=True,
            )


@contextmanager
def thread_deaths(on_death: Callable[[], None]) -> Iterator[None]:
    """Call ``on_death`` whenever an error ends a vital thread of this process."""
    _on_death.append(on_death)
    try:
        yield
    finally:
        _on_death.remove(on_death)


class StallDetector:
    """Counts checks since a thread last made progress.

    Counted and not timed: the whole process may be suspended for a while, and that is no stall.

    Args:
        thread: to check.
        progress: returns a number that changes with each step; None while there is nothing to do.
        limit: how long the thread may make no progress.
    """

    def __init__(
        self, thread: threading.Thread, progress: Callable[[], int | None], limit: timedelta
    ) -> None:
        self.thread = thread
        self._progress = progress
        self._limit = limit.total_seconds() / CHECK_EVERY
        self._last_progress: int | None = None
        self._checks = 0

    def has_stalled(self) -> bool:
        """Check once; return whether the thread has made no progress for too long."""
        progress = self._progress()
        if progress is None or progress != self._last_progress:
            self._last_progress = progress
            self._checks = 0
            return False
        self._checks += 1
        return self._checks > self._limit


def stack_of_thread(ident: int | None) -> str:
    """Return the current stack of a thread as text; empty if it has ended or not begun."""
    frame = sys._current_frames().get(ident or 0)
    return "".join(traceback.format_stack(frame)) if frame is not None else ""


def resident_bytes() -> int:
    """Return the resident memory of this process, or its peak where only that is known."""
    try:
        pages = int(Path("/proc/self/statm").read_bytes().split()[1])
    except OSError:
        import resource  # noqa: PLC0415 - not on every system

        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return peak if sys.platform == "darwin" else peak * 1024
    return pages * os.sysconf("SC_PAGE_SIZE")
