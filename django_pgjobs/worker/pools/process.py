"""Process handle: start a child process of the pool, send it jobs and commands, kill it.

A child is spawned as a fresh Python interpreter that calls one function.

Not by fork: the child of a process full of threads has none of them but all their locks, one of
which may never be released. Not from a server that forks either (multiprocessing's forkserver):
the project's own code may have started threads when it was imported there. And not by
multiprocessing's spawn: it imports the main module again, adds a process of its own, and its
children either may have none themselves or are waited for at exit.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import Enum
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from typing import Any, Final
from weakref import WeakSet

from django.core.exceptions import ImproperlyConfigured

from ...store.claim import ClaimedJob
from ...store.execute import WorkerId
from .child import CANCEL, STOPPING, Done, ProgressMessage, Ready, decode, encode

#: Most bytes of last words, the stack of a crash: the capacity of a pipe.
_LAST_WORDS_AT_MOST: Final = 65_536

#: Seconds in which a process that has closed its socket must be dead.
_DEAD_WITHIN: Final = 1.0

#: The worker's ends of all connections. A handler in a thread may fork, and open copies in its
#: child would hide the worker's death from the processes.
_ends: WeakSet[Connection] = WeakSet()


def _close_copies() -> None:
    for end in list(_ends):
        end.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_copies)


class Killed(Enum):
    """Why the worker has killed a process; the value is a sentence for its error message."""

    NOT_READY = "It had not loaded the project in time."
    TIMEOUT = "It was killed by the worker after a grace."
    UNWANTED = "Its job was cancelled or its lease lost, and the handler went on."
    STOPPED = "The worker stopped."


class ProcessEnded(Exception):
    """The process has ended.

    Attributes:
        exit_code: of a signal, its number below zero.
        killed: why the worker has killed it, if it has.
        last_words: its stack, if it has written one.
        has_begun: it may have begun to run the job.
    """

    def __init__(
        self, exit_code: int, killed: Killed | None, last_words: str, *, has_begun: bool = True
    ) -> None:
        super().__init__(_describe(exit_code) + (f" {killed.value}" if killed else ""))
        self.exit_code = exit_code
        self.killed = killed
        self.last_words = last_words
        self.has_begun = has_begun


class PoolProcess:
    """A process that loads the project once and then runs one job at a time.

    ``wait_until_ready``, ``run`` and ``end`` are for one thread, the other methods for any. On
    Linux the process dies with the thread that has started it.

    Args:
        worker_id: of the worker.

    Raises:
        OSError: it could not be started.
    """

    def __init__(self, worker_id: WorkerId) -> None:
        self._jobs, its_jobs = Pipe()
        its_commands, self._commands = Pipe(duplex=False)
        self._last_words, its_last_words = os.pipe()
        self._commanding = threading.Lock()
        # A process that does not read must not block the thread that sends a command.
        os.set_blocking(self._commands.fileno(), False)
        os.set_blocking(self._last_words, False)
        passed = (its_jobs.fileno(), its_commands.fileno(), its_last_words)
        try:
            self._popen: subprocess.Popen[bytes] = start_interpreter(
                "django_pgjobs.worker.pools.child:main",
                *passed,
                os.getpid(),
                worker_id,
                label=f"pgjobs process of {worker_id}",
                pass_fds=passed,
            )
        except BaseException:
            self._close()
            raise
        finally:
            its_jobs.close()
            its_commands.close()
            os.close(its_last_words)
        _ends.update((self._jobs, self._commands))
        self.is_ready = False
        self.jobs_run = 0
        self.memory = 0
        self.lacks_memory = False
        self.killed: Killed | None = None

    @property
    def is_alive(self) -> bool:
        """True while it has not ended."""
        return self._popen.poll() is None

    @property
    def pid(self) -> int:
        """Its process id."""
        return self._popen.pid

    def wait_until_ready(self) -> None:
        """Wait until it has loaded the project.

        Raises:
            ProcessEnded: it has ended before that.
        """
        message = self._receive()
        self.is_ready = isinstance(message, Ready)

    def run(self, job: ClaimedJob, on_progress: Callable[[ProgressMessage], None]) -> Done:
        """Run a job in it; return when that has ended.

        Args:
            job: to run.
            on_progress: called with each progress report of the handler.

        Raises:
            ProcessEnded: the process has ended before the job or in the middle of it.
        """
        try:
            self._jobs.send_bytes(encode(job))
        except OSError:
            raise self._ended(has_begun=False) from None
        while isinstance(message := self._receive(), ProgressMessage):
            on_progress(message)
        done: Done = message
        self.jobs_run += 1
        self.memory = done.memory
        self.lacks_memory = done.lacks_memory
        return done

    def cancel(self, job: ClaimedJob) -> None:
        """Send the command to cancel a job."""
        self._command(CANCEL + str(job.fence_token).encode())

    def notify_stopping(self) -> None:
        """Send the command that the worker stops."""
        self._command(STOPPING)

    def kill(self, reason: Killed) -> None:
        """Kill it, with the processes it has started. The first reason counts."""
        self.killed = self.killed or reason
        self._kill()

    def end(self, *, within: float) -> None:
        """Let it exit; kill it after ``within`` seconds."""
        self._jobs.close()
        try:
            self._popen.wait(within)
        except subprocess.TimeoutExpired:
            self._kill()
            self._popen.wait()
        self._close()

    def _kill(self) -> None:
        if self._popen.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self._popen.pid, signal.SIGKILL)

    def _receive(self) -> Any:
        try:
            return decode(self._jobs.recv_bytes())
        except (EOFError, OSError, ValueError, LookupError, TypeError):
            # The last three: a handler has written to our descriptor.
            raise self._ended() from None

    def _command(self, command: bytes) -> None:
        with self._commanding, suppress(OSError):
            self._commands.send_bytes(command)

    def _ended(self, *, has_begun: bool = True) -> ProcessEnded:
        try:
            exit_code = self._popen.wait(_DEAD_WITHIN)
        except subprocess.TimeoutExpired:
            # It has closed its socket and lives on.
            self._kill()
            exit_code = self._popen.wait()
        last_words = b""
        with suppress(OSError):
            last_words = os.read(self._last_words, _LAST_WORDS_AT_MOST)
        self._close()
        return ProcessEnded(
            exit_code, self.killed, last_words.decode(errors="replace"), has_begun=has_begun
        )

    def _close(self) -> None:
        self._jobs.close()
        # Not while a thread writes: the number of the descriptor may be reused at once.
        with self._commanding:
            self._commands.close()
        os.close(self._last_words)


def _describe(exit_code: int) -> str:
    if exit_code >= 0:
        return f"The process exited with code {exit_code}."
    try:
        name = signal.Signals(-exit_code).name
    except ValueError:
        name = "unknown"
    return f"The process was killed by signal {-exit_code} ({name})."


def start_interpreter(
    function: str, *args: int | str, label: str, pass_fds: Sequence[int] = ()
) -> subprocess.Popen[bytes]:
    """Start Python with this process's options, path and environment, to call a function.

    Args:
        function: ``package.module:name``.
        args: of the function.
        label: text for lists of processes, where it comes first.
        pass_fds: file descriptors to inherit, under the same numbers.

    Raises:
        ImproperlyConfigured: the child could not find the settings.
        OSError: the child could not be started.
    """
    if "DJANGO_SETTINGS_MODULE" not in os.environ:
        raise ImproperlyConfigured(
            "Each process of a worker reads the settings anew, from the module that the "
            "environment variable DJANGO_SETTINGS_MODULE names. It is not set."
        )
    module, _, name = function.partition(":")
    code = (
        f"{label!r}; import sys; sys.path[:] = {sys.path!r}; "
        f"from {module} import {name}; {name}(*{args!r})"
    )
    # -W, -X, -O, -I and their like, as multiprocessing passes them on.
    flags: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    return subprocess.Popen(
        [sys.executable, *flags, "-c", code],
        stdin=subprocess.DEVNULL,
        pass_fds=pass_fds,
        # Killed together with what it has started.
        process_group=0,
    )
