"""The template process: keeps the loaded project, and forks a child for each request.

::

    worker or supervisor ──fork──> template ──fork──> a worker of --processes
                                            ──fork──> a process of any worker's pool

The worker can't fork its children itself, because they would inherit its threads' locks and its
jobs' state. The template is their parent, so it reaps them and passes their exit codes on. It
blocks signals, and exits when no process is left that could send a request or await an exit code.
Its children survive its death.

Requests arrive on one shared socket, the *channel*. Each brings a *status* socket of its own, for
the reply and the exit code. If that closes, the process that asked for the child has died.
"""

from __future__ import annotations

import json
import os
import select
import signal
import socket
import sys
import warnings
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from pkgutil import resolve_name
from typing import Final, NoReturn

from ...adapters.exits import leave_finalizers_to_parent, run_exit_functions
from ..forks import unlock_streams
from ..frames import end_stacks_here
from ..startup import empty_standard_input, note_preloaded
from .inheritance import (
    OpenFiles,
    explain_open_sockets,
    list_native_threads,
    list_threads,
    reseed,
)
from .messages import MAX_BYTES, Reply, Request, encode, open_socket

_MAX_DESCRIPTORS: Final = 16


def fork(run: Callable[[], int]) -> int:
    """Call ``run`` in a new process group, with all signals blocked, and return the process id.

    The child exits with the code that ``run`` returns. It never unwinds the caller's stack.
    """
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        # Python warns of any thread. The client logs a better warning, with the lost ones' names.
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            pid = os.fork()
        # In both processes, because either may be the first to kill the group.
        with suppress(OSError):
            os.setpgid(pid, pid)
        if pid == 0:
            _run_and_exit(run)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    return pid


def _run_and_exit(run: Callable[[], int]) -> NoReturn:
    code = 1
    try:
        unlock_streams()
        code = run()
    except BaseException:
        sys.excepthook(*sys.exc_info())
    finally:
        os._exit(code)


@dataclass(frozen=True, slots=True)
class _Child:
    pid: int
    status: socket.socket
    is_worker: bool

    def abandon(self) -> None:
        """Handle the death of the process that has asked for this child.

        A pool's process is killed, with the programs that it has started. A worker is left alone,
        because it shuts down gracefully by itself when its supervisor dies.
        """
        if not self.is_worker:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self.pid, signal.SIGKILL)


class Template:
    """The template process, seen from the inside.

    Args:
        requests: its end of the channel.
        connect: called in a forked worker with the other end, for the worker's own requests.
    """

    def __init__(
        self, requests: socket.socket, files: OpenFiles, connect: Callable[[socket.socket], None]
    ) -> None:
        self._requests = requests
        self._files = files
        self._connect = connect
        self._children: list[_Child] = []
        self._is_accepting = True
        self._events = select.poll()
        self._wakeup_reader, self._wakeup_writer = os.pipe()
        self._project_handler = signal.getsignal(signal.SIGCHLD) or signal.SIG_DFL

    def run(self) -> int:
        """Serve requests, and return the exit code."""
        _set_name("pgjobs template")
        empty_standard_input()
        leave_finalizers_to_parent()
        note_preloaded()
        # Hide the frames that the fork has inherited from the worker. A timeout would take them
        # for cleanup code, and wait for them to return.
        end_stacks_here()
        self._watch_for_exits()
        self._events.register(self._requests, select.POLLIN)
        _send(self._requests, list_threads() + list_native_threads())
        while self._is_accepting or self._children:
            # One at a time, because handling an event may close the descriptor of the next.
            descriptor, _ = self._events.poll()[0]
            if descriptor == self._wakeup_reader:
                self._reap()
            elif descriptor == self._requests.fileno():
                self._accept()
            else:
                self._abandon(descriptor)
        return 0

    def _watch_for_exits(self) -> None:
        """Make a child's exit wake the poll loop, through the signal wake-up pipe."""
        os.set_blocking(self._wakeup_writer, False)
        signal.set_wakeup_fd(self._wakeup_writer)
        signal.signal(signal.SIGCHLD, lambda number, frame: None)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGCHLD})
        self._events.register(self._wakeup_reader, select.POLLIN)

    def _accept(self) -> None:
        """Read one request, fork its child, and reply."""
        data = b""
        descriptors: list[int] = []
        with suppress(ConnectionError):
            data, descriptors, _, _ = socket.recv_fds(self._requests, MAX_BYTES, _MAX_DESCRIPTORS)
        if not data:
            self._is_accepting = False
            self._events.unregister(self._requests)
            return
        request = Request(*json.loads(data))
        status = open_socket(descriptors.pop(0))
        reply = self._start(request, status, descriptors)
        for descriptor in descriptors:
            os.close(descriptor)
        _send(status, reply)
        if reply.pid:
            self._children.append(_Child(reply.pid, status, request.is_worker))
            self._events.register(status, select.POLLIN)
        else:
            status.close()

    def _start(self, request: Request, status: socket.socket, descriptors: list[int]) -> Reply:
        try:
            # A thread that a fork hook has started here may have connected since.
            if obstacle := explain_open_sockets(ignored=descriptors):
                return Reply(obstacle=obstacle)
            return Reply(fork(lambda: self._run_child(request, status, *descriptors)))
        except OSError as error:
            return Reply(obstacle=f"The template process could not fork: {error}")

    def _reap(self) -> None:
        """Send the exit code of each child that has exited to the process that asked for it."""
        os.read(self._wakeup_reader, MAX_BYTES)
        for child in self._children.copy():
            has_exited, wait_status = os.waitpid(child.pid, os.WNOHANG)
            if has_exited:
                self._children.remove(child)
                if not _send(child.status, os.waitstatus_to_exitcode(wait_status)):
                    child.abandon()
                # It may have been abandoned.
                with suppress(KeyError):
                    self._events.unregister(child.status)
                child.status.close()

    def _abandon(self, status: int) -> None:
        """Handle the death of the process that has asked for a child."""
        self._events.unregister(status)
        for child in self._children:
            if child.status.fileno() == status:
                child.abandon()

    def _run_child(
        self, request: Request, status: socket.socket, channel: int, *descriptors: int
    ) -> int:
        """In a new child, drop the template's state, run the request, and return the exit code."""
        status.close()
        self._stop_being_template()
        _set_name(request.label)
        self._files.reopen()
        reseed()
        if request.is_worker:
            self._connect(open_socket(channel))
        else:
            os.close(channel)
        for position, descriptor in zip(request.descriptor_positions, descriptors, strict=True):
            request.args[position] = descriptor
        signal.pthread_sigmask(signal.SIG_SETMASK, request.blocked_signals)
        code = _call(request)
        # Run the exit functions as an interpreter would, so that Sentry and tracers send what they
        # have. The rest of an interpreter's shutdown would copy and destroy all shared objects.
        with self._files.flushing():
            run_exit_functions()
        return code

    def _stop_being_template(self) -> None:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, self._project_handler)
        os.close(self._wakeup_reader)
        os.close(self._wakeup_writer)
        self._requests.close()
        for child in self._children:
            child.status.close()


def _call(request: Request) -> int:
    """Call a child's function, and return the exit code that an interpreter would have."""
    try:
        resolve_name(request.function)(*request.args)
    except SystemExit as end:
        if end.code is None or isinstance(end.code, int):
            return end.code or 0
        sys.stderr.write(f"{end.code}\n")
        return 1
    except BaseException:
        sys.excepthook(*sys.exc_info())
        return 1
    return 0


def _send(end: socket.socket, message: object) -> bool:
    """Send a message. Return False if the receiver has died."""
    try:
        end.send(encode(message))
    except OSError:
        return False
    return True


def _set_name(label: str) -> None:
    """Name this process for ``ps`` and ``top``, which show 15 characters."""
    with suppress(OSError):
        Path("/proc/self/comm").write_bytes(label.encode())
