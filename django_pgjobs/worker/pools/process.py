"""The worker's handle on a child process: start it, send it jobs and commands, and kill it.

A *snapshot* is the running handler's stack and log, for an operator who inspects the job. The
*dump* is the stack alone, which faulthandler writes to a pipe when the child gets a signal.

A dump needs no GIL, so it can crash a process that is running Python code, whose frames may be
half built. Only a process that has left a request for a snapshot unanswered is asked for one: its
handler is in C code that holds the GIL.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from multiprocessing import Pipe
from time import monotonic, sleep
from typing import Any, Final

from ...handler.context import JobContext
from ...store.claim.claiming import ClaimedJob
from ...store.execute import WorkerId
from ...store.finish.finishing import EndedJob
from ..forks import close_in_forks
from ..launch import start_process
from ..monkey_patches import has_green_threads
from ..preload.messages import Descriptor
from ..run.stacks import Snapshot, parse_dump
from .child import DUMP_SIGNAL
from .messages import (
    CANCEL,
    END_LEFTOVERS,
    FORCE_STOP,
    INSPECT,
    STOPPING,
    STORED,
    Done,
    Ready,
    Shielded,
    Update,
    decode,
    encode,
)

#: The most bytes to read of a crashed process's stack. This is the capacity of a pipe.
_MAX_STACK_BYTES: Final = 65_536

#: Seconds to wait for a process to exit after it has closed its socket.
_DEAD_WITHIN: Final = 1.0

#: Seconds after which a process that hasn't sent a snapshot is taken to hold the GIL.
_SNAPSHOT_WITHIN: Final = 0.75

#: Seconds to wait for a dump. Short, because the heartbeat waits.
_DUMP_WITHIN: Final = 0.05


class KillReason(Enum):
    """Why the worker killed a process. The value is appended to the error message."""

    NOT_READY = "It took too long to load the project."
    TIMEOUT = "The worker killed it after the grace period."
    TIME_LIMIT = "The worker killed it."
    CANCELLED = "Its job was cancelled or lost its lease, but the handler kept running."
    FORCED = "Its job was force stopped."
    STOPPED = "The worker stopped."


class ProcessEnded(Exception):
    """The child process has exited.

    Attributes:
        exit_code: Its exit code, or the negated number of the signal that killed it.
        killed: Why the worker killed it, or None if the worker didn't.
        stack: Where its handler was when it crashed or was killed. May be empty.
        has_begun: Whether it may have started the job.
    """

    def __init__(
        self,
        exit_code: int,
        killed: KillReason | None,
        stack: str,
        *,
        has_begun: bool = True,
    ) -> None:
        super().__init__(_describe_exit(exit_code) + (f" {killed.value}" if killed else ""))
        self.exit_code = exit_code
        self.killed = killed
        self.stack = stack
        self.has_begun = has_begun


class PoolProcess:
    """A process that loads the project once and then runs one job at a time.

    Only one thread may call ``wait_until_ready``, ``run`` and ``end``. The other methods are
    thread-safe. On Linux, a new interpreter dies with the thread that started it.

    Raises:
        OSError: The process could not be started.
    """

    def __init__(self, worker_id: WorkerId) -> None:
        # There are four channels to the child. child.main() describes them.
        self._jobs, child_jobs = Pipe()
        child_commands, self._commands = Pipe(duplex=False)
        self._crash_stack, child_crash_stack = os.pipe()
        self._dump, child_dump = os.pipe()
        self._command_lock = threading.Lock()
        # gevent and eventlet create non-blocking sockets.
        os.set_blocking(self._jobs.fileno(), True)
        os.set_blocking(child_jobs.fileno(), True)
        # A process that isn't reading must not block the thread that sends a command.
        os.set_blocking(self._commands.fileno(), False)
        os.set_blocking(self._crash_stack, False)
        os.set_blocking(self._dump, False)
        os.set_blocking(child_dump, False)
        passed = (child_jobs.fileno(), child_commands.fileno(), child_crash_stack, child_dump)
        try:
            self._popen = start_process(
                "django_pgjobs.worker.pools.child:main",
                *map(Descriptor, passed),
                os.getpid(),
                worker_id,
                label=f"pgjobs process of {worker_id}",
            )
        except BaseException:
            self._close()
            raise
        finally:
            child_jobs.close()
            child_commands.close()
            os.close(child_crash_stack)
            os.close(child_dump)
        close_in_forks(self._jobs, self._commands)
        self._snapshot = Snapshot()
        # Clear while a request for a snapshot is open, whose answer is due at _answer_due_at.
        self._has_answered = threading.Event()
        self._has_answered.set()
        self._answer_due_at = 0.0
        self.is_ready = False
        #: When the process last said that a cancellation must wait for work to be recorded.
        self.shielded_at = 0.0
        self.jobs_run = 0
        self.memory = 0
        self.is_out_of_memory = False
        self.killed: KillReason | None = None

    @property
    def is_alive(self) -> bool:
        """Whether the process is still running."""
        return self._popen.poll() is None

    @property
    def pid(self) -> int:
        """The process id."""
        return self._popen.pid

    @property
    def seconds_to_answer(self) -> float:
        """How much longer the process may take to send the snapshot that it was last asked for."""
        return max(0.0, self._answer_due_at - monotonic())

    def wait_until_ready(self) -> None:
        """Wait until the process has loaded the project. Raises ProcessEnded if it exits first."""
        message = self._receive()
        self.is_ready = isinstance(message, Ready)

    def run(
        self,
        job: ClaimedJob,
        on_message: Callable[[Update], None],
    ) -> Done:
        """Send a job to the process and wait for its outcome, passing on what it reports.

        Raises:
            ProcessEnded: The process exited before or during the job.
        """
        self._snapshot = Snapshot()
        try:
            self._jobs.send_bytes(encode(job))
        except OSError:
            raise self._reap(has_begun=False) from None
        while not isinstance(message := self._receive(), Done):
            if isinstance(message, Shielded):
                self.shielded_at = monotonic()
            else:
                on_message(message)
        done: Done = message
        self.jobs_run += 1
        self.memory = done.memory
        self.is_out_of_memory = done.is_out_of_memory
        return done

    def report(self, stored: EndedJob) -> None:
        """Have the process report its last attempt. Raises ProcessEnded if it dies."""
        with suppress(OSError):
            self._jobs.send_bytes(encode(stored))
        self.wait_until_ready()

    def cancel(self, job: JobContext) -> None:
        """Tell the process that a job should stop, and why."""
        self._send_command(CANCEL + f"{job._fence_token} {job._stop_reason}".encode())

    def confirm_output(self, flush: int) -> None:
        """Tell the process that the output that it waits for is stored."""
        self._send_command(STORED + str(flush).encode())

    def end_leftovers(self, job: JobContext) -> None:
        """Tell the process to end what an earlier attempt has started."""
        self._send_command(END_LEFTOVERS + f"{job.id} {job._fence_token}".encode())

    def inspect(self) -> Snapshot:
        """Return the stack and log of the running handler.

        If the handler holds the GIL, only the first call waits for an answer.
        """
        self._request_snapshot()
        if not self._has_answered.wait(self.seconds_to_answer):
            self.request_dump_if_silent()
            sleep(_DUMP_WITHIN)
        return self._latest_snapshot()

    def _request_snapshot(self) -> None:
        if self._has_answered.is_set():
            self._answer_due_at = monotonic() + _SNAPSHOT_WITHIN
            self._has_answered.clear()
            # Discard any older dump.
            self._read_dump()
            self._send_command(INSPECT)

    def request_dump_if_silent(self) -> None:
        """Ask for a dump, unless the process has answered. Wait ``seconds_to_answer`` first."""
        if not self._has_answered.is_set():
            self._popen.send_signal(DUMP_SIGNAL)

    def _latest_snapshot(self) -> Snapshot:
        """Return the last answer. If the process is silent, take the stack from its dump."""
        locations = parse_dump(self._read_dump())
        if locations and not self._has_answered.is_set():
            self._snapshot = Snapshot(locations, self._snapshot.log)
        return self._snapshot

    def _read_dump(self) -> str:
        """Return and remove what faulthandler has written to the dump pipe."""
        with self._command_lock, suppress(OSError):
            if not self._commands.closed:
                return os.read(self._dump, _MAX_STACK_BYTES).decode(errors="replace")
        return ""

    def force_stop(self, reason: KillReason) -> None:
        """Tell the process to send its stack, cancel its queries and kill itself."""
        self.killed = self.killed or reason
        self._request_snapshot()
        self._send_command(FORCE_STOP)

    def signal_soft_limit(self) -> None:
        """Tell the process that its job has reached its soft time limit."""
        self._popen.send_signal(signal.SIGUSR1)

    def notify_stopping(self) -> None:
        """Tell the process that the worker is stopping."""
        self._send_command(STOPPING)

    def kill(self, reason: KillReason) -> None:
        """Kill the process and its children. If called repeatedly, the first reason is kept."""
        self.killed = self.killed or reason
        self._kill_if_alive()

    def end(self, *, within: float) -> None:
        """Ask the process to exit, and kill it after ``within`` seconds."""
        self._jobs.close()
        try:
            self._popen.wait(within)
        except subprocess.TimeoutExpired:
            self._kill_if_alive()
            self._popen.wait()
        self._close()

    def _kill_if_alive(self) -> None:
        if self._popen.poll() is None:
            self.kill_group()

    def kill_group(self) -> None:
        """Kill the process's group. It must be running or have just exited: ids are reused."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._popen.pid, signal.SIGKILL)

    def _receive(self) -> Any:
        """Return the next message. A snapshot can arrive at any time, so it is set aside."""
        while isinstance(message := self._read_message(), Snapshot):
            self._snapshot = message
            self._has_answered.set()
        return message

    def _read_message(self) -> Any:
        try:
            if has_green_threads():
                # Unlike a read, this lets the other greenlets run.
                select.select([self._jobs], [], [])
            return decode(self._jobs.recv_bytes())
        except (EOFError, OSError, ValueError, LookupError, TypeError):
            # The last three mean that a handler wrote to our file descriptor.
            raise self._reap() from None

    def _send_command(self, command: bytes) -> None:
        with self._command_lock, suppress(OSError):
            self._commands.send_bytes(command)

    def _reap(self, *, has_begun: bool = True) -> ProcessEnded:
        """Reap a process whose socket has failed, kill its children, and return the exception."""
        try:
            exit_code = self._popen.wait(_DEAD_WITHIN)
        except subprocess.TimeoutExpired:
            # It closed its socket but is still running.
            self._kill_if_alive()
            exit_code = self._popen.wait()
        self.kill_group()
        stack = self._latest_snapshot().stack if self.killed else self._read_crash_stack()
        self._close()
        return ProcessEnded(exit_code, self.killed, stack, has_begun=has_begun)

    def _read_crash_stack(self) -> str:
        with suppress(OSError):
            return os.read(self._crash_stack, _MAX_STACK_BYTES).decode(errors="replace")
        return ""

    def _close(self) -> None:
        self._jobs.close()
        # Don't close it during another thread's write: the descriptor number may be reused.
        with self._command_lock:
            self._commands.close()
            os.close(self._dump)
        os.close(self._crash_stack)


def _describe_exit(exit_code: int) -> str:
    if exit_code >= 0:
        return f"The process exited with code {exit_code}."
    try:
        name = signal.Signals(-exit_code).name
    except ValueError:
        name = "unknown"
    return f"The process was killed by signal {-exit_code} ({name})."
