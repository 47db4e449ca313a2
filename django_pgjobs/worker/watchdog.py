"""Watchdog: stop the worker when one of its own threads dies or hangs.

Each thread's loop handles the errors it expects. If anything else kills a thread, such as running
out of memory or a bug, the rest of the worker would go on forever, renewing leases of jobs that
never run or idling next to a full queue. A thread that hangs, in a signal receiver or in a log
handler whose reader is gone, does the same harm without raising. In both cases the process exits,
so that its process manager can start a new one.

The module also reports the process's memory use.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager
from contextvars import Context
from datetime import timedelta
from typing import Any, Final

import psutil

from ..utils.script_prefix import apply_script_prefix

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds between checks for a stalled thread.
CHECK_EVERY: Final = 1.0

#: Callbacks for a thread's death. Only the last one is called. Empty while no worker is running.
_on_death: Final[list[Callable[[], None]]] = []

#: The calls of ``run_in_thread`` that have not returned.
running_in_threads: Final[set[Future[None]]] = set()

#: The loops that must make progress for the process to pass its liveness probe.
vital_loops: Final[list[StallDetector]] = []

#: Whether this build of Python can run without the GIL. An import may still turn the GIL on.
IS_FREE_THREADED: Final = "t" in getattr(sys, "abiflags", "")


def empty_context_arguments() -> dict[str, Any]:
    """Return the arguments for a thread that starts without its parent's context variables.

    Free-threaded Python copies them by default. The parent may be running a request or a job,
    whose tenant, language and trace must not pass to every job that the new thread runs.
    """
    return {"context": Context()} if sys.version_info >= (3, 14) else {}


class VitalThread(threading.Thread):
    """A daemon thread that stops the worker if it dies from an error."""

    def __init__(
        self, target: Callable[..., object], *, name: str, args: Iterable[Any] = ()
    ) -> None:
        super().__init__(
            target=target, name=name, args=args, daemon=True, **empty_context_arguments()
        )

    def run(self) -> None:
        """Call the target with the site's script prefix, and report any error that escapes it.

        ``threading.excepthook`` would not do: a handler or a library can replace it, and it
        ignores SystemExit.
        """
        try:
            apply_script_prefix()
            super().run()
        except BaseException:
            if not _on_death:
                raise
            # Before logging, which may be what failed.
            _on_death[-1]()
            logger.critical(
                "a thread died, stopping the worker: thread=%s", self.name, exc_info=True
            )


def run_in_thread(
    function: Callable[..., object], *args: Any, within: float = 0.0
) -> Future[None]:
    """Call a function that may hang in a new thread, and wait up to ``within`` seconds for it."""
    future: Future[None] = Future()
    future.set_running_or_notify_cancel()
    running_in_threads.add(future)

    def run() -> None:
        try:
            function(*args)
        finally:
            running_in_threads.discard(future)
            future.set_result(None)

    try:
        VitalThread(run, name="pgjobs-aside").start()
    except RuntimeError:
        # The process is out of threads, or is exiting.
        run()
    wait([future], within)
    return future


@contextmanager
def on_thread_death(on_death: Callable[[], None]) -> Iterator[None]:
    """Call ``on_death`` whenever an error kills a vital thread of this process."""
    _on_death.append(on_death)
    try:
        yield
    finally:
        _on_death.remove(on_death)


class StallDetector:
    """Detects a thread that has made no progress for ``limit``.

    ``progress`` returns a number that changes with each step, or None while the thread is idle.
    The detector counts checks instead of measuring time, because a suspended process is no stall.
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
        """Check once, and return whether the thread has made no progress for too long."""
        progress = self._progress()
        if progress is None or progress != self._last_progress:
            self._last_progress = progress
            self._checks = 0
            return False
        self._checks += 1
        return self._checks > self._limit


def resident_bytes() -> int:
    """Return this process's resident memory."""
    return psutil.Process().memory_info().rss
