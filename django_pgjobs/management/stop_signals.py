"""Graceful shutdown: stop a process on SIGTERM, SIGINT or SIGHUP, and exit if it hangs."""

from __future__ import annotations

import atexit
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from itertools import count
from math import inf
from time import monotonic, sleep
from typing import Final, NoReturn, TypeVar

from django.core.management.base import CommandError

from ..worker.forks import isolate_forks, terminate_children
from ..worker.process_changes import register_undo

Result = TypeVar("Result")

#: The exit code of a process that hangs during shutdown.
SHUTDOWN_HUNG: Final = 3

#: The signals that stop a process. SIGHUP is sent when its terminal is closed.
STOP_SIGNALS: Final = (
    (signal.SIGTERM, signal.SIGINT, signal.SIGHUP) if hasattr(signal, "SIGHUP") else ()
)

#: A second signal within this many seconds is a duplicate of the first. timeout(1) and some
#: process managers signal the process and then its whole group, and a parent may forward Ctrl-C to
#: a child that the terminal has already signaled. Such duplicates are microseconds apart, or
#: milliseconds on a busy machine. A person takes longer to press Ctrl-C again.
DUPLICATE_WINDOW: Final = 0.5

#: Seconds between checks for a signal that the kernel delivered to another thread.
_POLL_EVERY: Final = 0.2

#: Seconds that the project's atexit functions and threads get to finish.
_EXIT_TIMEOUT: Final = 5.0


def exit_immediately(number: int) -> NoReturn:
    """Exit with the code for a signal, without any cleanup."""
    os._exit(128 + number)


def handle_stop_signals(
    stop: Callable[[int], None], *, force: Callable[[int], None] = exit_immediately
) -> None:
    """Shut down gracefully on the first SIGTERM, SIGINT or SIGHUP, and immediately on a later one.

    Under nohup, SIGHUP stays ignored. Outside the main thread, no signal is handled. On Heroku, a
    later SIGTERM is ignored, because the platform may send several for one shutdown.

    Args:
        stop: called once with the number of the first signal. It runs in a signal handler.
        force: called for a signal that comes at least ``DUPLICATE_WINDOW`` after the first.

    Raises:
        CommandError: the system has no POSIX signals.
    """
    if not STOP_SIGNALS:
        raise CommandError(
            "This command needs a POSIX system, such as Linux or macOS, to shut down gracefully. "
            "On Windows, run it in WSL or in a container."
        )
    signal_counter = count()
    first_at = inf
    # Heroku sets DYNO.
    may_repeat = {signal.SIGTERM} if os.environ.get("DYNO") else set()

    def handle(number: int, frame: object) -> None:
        # next() is atomic, which matters because another signal may interrupt this function.
        nonlocal first_at
        if next(signal_counter) == 0:
            first_at = monotonic()
            stop(number)
        elif number not in may_repeat and monotonic() - first_at >= DUPLICATE_WINDOW:
            force(number)

    _set_handlers(handle)
    isolate_forks()
    # At exit, ignore the stop signals. The interpreter shuts down without our handlers, and a late
    # signal must not change the exit code of a process that has stopped gracefully. atexit runs
    # functions in reverse order, so this one runs after those that are registered later.
    ignore_signals = partial(_set_handlers, signal.SIG_IGN)
    atexit.register(ignore_signals)
    register_undo(atexit.unregister, ignore_signals)


@contextmanager
def restoring_stop_signals() -> Iterator[None]:
    """Put the current handlers back at the end of a block."""
    handlers = {number: signal.getsignal(number) for number in STOP_SIGNALS}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            if signal.getsignal(number) is not handler:
                # None stands for a handler that C code has installed, which Python can't restore.
                _set_handler(number, handler or signal.SIG_DFL)


def reset_stop_signals() -> None:
    """Restore the default handlers, so that a signal kills a process that has no work left."""
    _set_handlers(signal.SIG_DFL)


def run_in_thread(
    work: Callable[[], Result], *, is_stopping: Callable[[], bool], stop_timeout: timedelta
) -> Result:
    """Run ``work`` in a separate thread while the main thread handles signals.

    Python runs signal handlers in the main thread, between bytecodes. A signal usually interrupts
    a wait in that thread, but not if the kernel delivers it to another thread, as it may when the
    process is suspended (by Ctrl-Z, for example). So the main thread waits in short intervals.

    ``work`` may never return after ``is_stopping`` becomes true: one of the project's receivers
    may hang, or whatever reads the log may have stopped reading. After ``stop_timeout``, the
    process exits with ``SHUTDOWN_HUNG``.
    """
    polls_left = stop_timeout.total_seconds() / _POLL_EVERY
    with ThreadPoolExecutor(1, thread_name_prefix="pgjobs-main") as executor:
        future = executor.submit(work)
        while not wait([future], _POLL_EVERY).done:
            # Count polls instead of reading the clock, because the process may be suspended.
            if is_stopping():
                polls_left -= 1
            if polls_left < 0:
                os._exit(SHUTDOWN_HUNG)
    return future.result()


@dataclass(frozen=True, slots=True)
class Exit:
    """How a worker, a supervisor or maintenance has ended.

    Attributes:
        code: the exit code.
        has_unfinished_handlers: handlers are still running, though their jobs have been requeued.
        needs_restart: the worker has failed, and only a new process would run jobs again.
    """

    code: int = 0
    has_unfinished_handlers: bool = False
    needs_restart: bool = False

    def exit_process(self) -> NoReturn:
        """Exit even if the project's threads or atexit functions hang."""
        # Start the timer before flushing, because a job's handler may hold the lock of a stream.
        _start_exit_timer(self.code)
        for stream in (sys.stdout, sys.stderr):
            # A stream may be closed, or None.
            with suppress(AttributeError, OSError, ValueError):
                stream.flush()
        if self.has_unfinished_handlers:
            # Skip the atexit functions, which might wait for the handlers.
            terminate_children()
            os._exit(self.code)
        sys.exit(self.code)

    def report_to_caller(self) -> None:
        """End a ``call_command()``: return, or raise SystemExit with the code after a failure."""
        if self.has_unfinished_handlers or self.needs_restart:
            # Limit how long the caller's own exit may take, because Python may then wait forever
            # for a handler's threads. Only threading's private exit hook runs before that wait. A
            # forced exit never has the code 0, which could hide a later failure of the caller.
            exiting = threading.Event()
            with suppress(RuntimeError):
                threading._register_atexit(exiting.set)  # type: ignore[attr-defined]
            _start_exit_timer(self.code or SHUTDOWN_HUNG, after=exiting)
        if self.code:
            sys.exit(self.code)


def _start_exit_timer(code: int, *, after: threading.Event | None = None) -> None:
    """End the process when ``_EXIT_TIMEOUT`` has passed, from now or from an event."""

    def run() -> None:
        if after:
            after.wait()
        sleep(_EXIT_TIMEOUT)
        os._exit(code)

    with suppress(RuntimeError):
        threading.Thread(target=run, name="pgjobs-exit", daemon=True).start()


def _set_handlers(handler: Callable[[int, object], None] | signal.Handlers) -> None:
    """Set the handler of all stop signals. An ignored SIGHUP, as under nohup, stays ignored."""
    for number in STOP_SIGNALS:
        if number is signal.SIGHUP and signal.getsignal(number) is signal.SIG_IGN:
            continue
        _set_handler(number, handler)


def _set_handler(number: int, handler: Callable[..., object] | int) -> None:
    # Only the main thread may set a handler. In other threads, this raises ValueError.
    with suppress(ValueError):
        signal.signal(number, handler)
