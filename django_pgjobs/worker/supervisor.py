"""Supervisor: run several worker processes, and restart any that exit.

::

    supervisor ──lifeline──> worker 1
               ──lifeline──> worker 2
               ──lifeline──> …

A lifeline is a pipe on which nothing is ever sent. When the supervisor closes it, or dies, each
worker reads EOF and shuts down gracefully. So workers stop the same way whichever process gets the
signal, and a signal sent to the whole process group does not reach a worker as a second signal.
"""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta
from io import FileIO
from queue import Empty, SimpleQueue
from random import Random, SystemRandom
from time import monotonic
from typing import Final

from .launch import ChildProcess
from .outages import pause_before_restart

logger = logging.getLogger("django_pgjobs.supervisor")

#: A worker that has run for this many seconds is restarted without a pause.
HEALTHY_AFTER: Final = 60.0

#: A worker that has exited early this often in a row may be unable to start at all.
_KEEPS_FAILING: Final = 3

#: Starts a worker, given its number and the file descriptor of its lifeline.
Start = Callable[[int, int], ChildProcess]


@dataclass(frozen=True, slots=True, eq=False)
class WorkerProcess:
    """One worker process, from start to exit."""

    number: int
    popen: ChildProcess
    lifeline: FileIO
    started_at: float = field(default_factory=monotonic)


class Supervisor:
    """Keeps ``count`` workers running. Those that outlast ``stop_timeout`` at exit are killed.

    ``on_failures`` is called whenever a worker that keeps failing has done so again.
    """

    def __init__(
        self,
        count: int,
        *,
        start: Start,
        stop_timeout: timedelta,
        random: Random | None = None,
        on_failures: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_failures = on_failures
        self._count = count
        self._start = start
        self._stop_timeout = stop_timeout.total_seconds()
        self._random = random or SystemRandom()
        self._running: dict[int, WorkerProcess] = {}
        #: By worker number: how often in a row it has failed early, and when to start it next.
        self._failures: dict[int, int] = {}
        self._start_times: dict[int, float] = {}
        # Exited workers and signal numbers. put() is reentrant, so a signal handler can call it.
        self._events: SimpleQueue[WorkerProcess | int] = SimpleQueue()

    def stop(self, signal_number: int) -> None:
        """Stop because of a signal. A second call kills the workers. Safe in a signal handler."""
        self._events.put(signal_number)

    def run(self) -> int:
        """Keep the workers running until ``stop`` is called, then stop them.

        Return the exit code: 0 if all workers shut down gracefully, 1 if any did not, and 128 + n
        after a second signal with the number n.
        """
        logger.info("supervisor started: workers=%s", self._count)
        self._start_times = dict.fromkeys(range(1, self._count + 1), monotonic())
        while True:
            self._start_due()
            event = self._next_event(min(self._start_times.values(), default=None))
            if isinstance(event, int):
                break
            if event is not None:
                self._handle_exit(event)
        logger.info("supervisor stopping: workers=%s", len(self._running))
        exit_code = self._drain()
        logger.info("supervisor stopped: exit_code=%s", exit_code)
        return exit_code

    def _start_due(self) -> None:
        for number, due_at in list(self._start_times.items()):
            if due_at <= monotonic():
                del self._start_times[number]
                self._spawn(number)

    def _spawn(self, number: int) -> None:
        try:
            process = self._running[number] = self._new_process(number)
        except (OSError, RuntimeError) as error:
            # The system may be temporarily out of memory, file descriptors or threads.
            self._restart_later(number, is_failure=True)
            logger.error("worker could not be started: number=%s %s", number, error)
            return
        logger.info("worker process spawned: number=%s pid=%s", number, process.popen.pid)

    def _new_process(self, number: int) -> WorkerProcess:
        read_end, lifeline = os.pipe()
        try:
            popen = self._start(number, read_end)
        except BaseException:
            os.close(lifeline)
            raise
        finally:
            os.close(read_end)
        process = WorkerProcess(number, popen, FileIO(lifeline, "w"))
        name = f"pgjobs-wait-{number}"
        try:
            threading.Thread(target=self._wait, args=[process], name=name, daemon=True).start()
        except RuntimeError:
            # Without the thread, its exit would go unnoticed. It has not started any job yet.
            process.lifeline.close()
            popen.kill()
            popen.wait()
            raise
        return process

    def _wait(self, process: WorkerProcess) -> None:
        process.popen.wait()
        self._events.put(process)

    def _reap(self, process: WorkerProcess) -> int:
        del self._running[process.number]
        process.lifeline.close()
        return process.popen.wait()

    def _handle_exit(self, process: WorkerProcess) -> None:
        exit_code = self._reap(process)
        is_healthy = monotonic() - process.started_at >= HEALTHY_AFTER
        pause = self._restart_later(process.number, is_failure=not is_healthy)
        logger.warning(
            "worker exited: number=%s pid=%s exit_code=%s restart_in=%.1f",
            process.number,
            process.popen.pid,
            exit_code,
            pause,
        )

    def _restart_later(self, number: int, *, is_failure: bool) -> float:
        """Schedule a worker's next start, and return the seconds until then."""
        failures = self._failures.get(number, 0) + 1 if is_failure else 0
        self._failures[number] = failures
        pause = pause_before_restart(failures, self._random)
        self._start_times[number] = monotonic() + pause
        if failures >= _KEEPS_FAILING:
            try:
                self._on_failures()
            except Exception:
                logger.exception("Could not report that workers keep failing")
        return pause

    def _next_event(self, deadline: float | None) -> WorkerProcess | int | None:
        """Return the next exited worker or signal, or None if ``deadline`` passes first."""
        timeout = max(0.0, deadline - monotonic()) if deadline is not None else None
        try:
            return self._events.get(timeout=timeout)
        except Empty:
            return None

    def _drain(self) -> int:
        """Stop all workers and return the exit code. A second signal or a timeout kills them."""
        for process in self._running.values():
            process.lifeline.close()
        deadline: float | None = monotonic() + self._stop_timeout
        exit_code = 0
        while self._running:
            event = self._next_event(deadline)
            if isinstance(event, WorkerProcess):
                has_failed = self._reap(event) != 0
                if has_failed and not exit_code:
                    exit_code = 1
                continue
            # The event is a second signal's number, or None at the timeout.
            for process in self._running.values():
                process.popen.kill()
            if event is None:
                logger.error("workers killed: they did not stop in time")
                deadline = None
                exit_code = exit_code or 1
            else:
                exit_code = 128 + event
        return exit_code
