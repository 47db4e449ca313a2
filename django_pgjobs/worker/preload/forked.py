"""The handle on a child that was forked from the template process, which loaded the project."""

from __future__ import annotations

import os
import signal
import socket
import threading
from contextlib import suppress
from math import inf
from pathlib import Path
from subprocess import TimeoutExpired
from time import monotonic, sleep
from typing import Final

from .messages import receive

#: The exit code of a process that has outlived the template, which alone could have read it.
UNKNOWN_EXIT_CODE: Final = 255

#: Seconds between checks on such a process.
_CHECK_EVERY: Final = 0.05


class ForkedProcess:
    """Has the methods of ``Popen`` that pools and the supervisor use. They are thread-safe."""

    def __init__(self, pid: int, status: socket.socket) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._status = status
        self._started_at = _read_start_time(pid)
        self._waiting = threading.Lock()

    def poll(self) -> int | None:
        """Return the exit code, or None if the process is running."""
        # If the lock is taken, another thread is waiting for the process, and sets the exit code.
        if self._waiting.acquire(blocking=False):
            try:
                self._update(timeout=0)
            finally:
                self._waiting.release()
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """Return the exit code, or raise TimeoutExpired."""
        with self._waiting:
            self._update(timeout)
        if self.returncode is None:
            raise TimeoutExpired(str(self.pid), timeout or 0)
        return self.returncode

    def send_signal(self, number: int) -> None:
        """Signal the process, unless it has exited."""
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        """Kill the process, unless it has exited."""
        self.send_signal(signal.SIGKILL)

    def _update(self, timeout: float | None) -> None:
        if self.returncode is not None:
            return
        deadline = inf if timeout is None else monotonic() + timeout
        with suppress(TimeoutError):
            try:
                self.returncode = receive(self._status, timeout)
            except ConnectionError:
                self.returncode = self._wait_for_orphan(deadline)
            self._status.close()

    def _wait_for_orphan(self, deadline: float) -> int:
        """Poll until the process exits, because the template has died and can't report that."""
        # The start time tells it from a later process with the same id.
        while self._started_at and _read_start_time(self.pid) == self._started_at:
            if monotonic() >= deadline:
                raise TimeoutError
            sleep(_CHECK_EVERY)
        # The first process of a container adopts orphans, and has to reap them.
        with suppress(ChildProcessError):
            has_exited, wait_status = os.waitpid(self.pid, os.WNOHANG)
            if has_exited:
                return os.waitstatus_to_exitcode(wait_status)
        return UNKNOWN_EXIT_CODE


def _read_start_time(pid: int) -> bytes | None:
    """Return when a process started, or None if it has exited. See proc_pid_stat(5)."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return None
    state = fields[0]
    threads = fields[17]
    started_at = fields[19]
    # A zombie with several threads is still running: only its main thread has ended.
    has_exited = state == b"Z" and threads == b"1"
    return None if has_exited else started_at
