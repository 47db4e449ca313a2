"""Return the memory that jobs have freed to the operating system.

glibc keeps freed memory for reuse, in an arena for each thread. So a worker would stay almost as
large as its largest burst of jobs made it. Other C libraries have no ``malloc_trim()``.
"""

from __future__ import annotations

import ctypes
import sys
from collections.abc import Callable
from contextlib import suppress
from time import monotonic, thread_time
from typing import Final

from .watchdog import CHECK_EVERY, resident_bytes

#: A process is trimmed once its size has changed by this fraction.
_TOLERANCE: Final = 0.1

#: A trim is followed by a pause this many times as long, because it locks each arena in turn.
_PAUSE_FACTOR: Final = 20


def _find_trim() -> Callable[[], object] | None:
    if sys.platform == "linux":
        with suppress(AttributeError, OSError):
            malloc_trim = ctypes.CDLL(None).malloc_trim
            return lambda: malloc_trim(ctypes.c_size_t(0))
    return None


class MemoryTrimmer:
    """Trims the heap after the process has grown, and again as the jobs that grew it end."""

    def __init__(self) -> None:
        self._trim = _find_trim()
        self._check_at = 0.0
        # The process's size and running jobs at the start, or after the last trim.
        self._size_after_trim = resident_bytes() if self._trim else 0
        self._running_after_trim = 0

    def check(self, running: int) -> None:
        """Trim if that is due, given the number of running jobs.

        A large heap takes a while, so the heartbeat's thread must not call this.
        """
        if self._trim is None or monotonic() < self._check_at:
            return
        started_at = thread_time()
        # If handlers have used up the file descriptors, the size can't be read.
        with suppress(ImportError, OSError):
            change = abs(resident_bytes() - self._size_after_trim)
            has_changed = change > self._size_after_trim * _TOLERANCE
            # What jobs were using at the last trim may be free now, without a change in size.
            if has_changed or running < self._running_after_trim:
                self._trim()
                self._size_after_trim = resident_bytes()
                self._running_after_trim = running
        pause = _PAUSE_FACTOR * (thread_time() - started_at)
        self._check_at = monotonic() + max(pause, CHECK_EVERY)
