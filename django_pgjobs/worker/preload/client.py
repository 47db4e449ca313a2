"""The worker's side of preloading: start the template process, ask it for children, and end it.

The *template* is a process that has loaded the project once, and forks each child. Requests reach
it through a socket, the *channel*. An *obstacle* is a message that says why it can't fork safely.
A *lost* thread is one that the project has started at import, and that doesn't survive the fork.
"""

from __future__ import annotations

import gc
import logging
import os
import signal
import socket
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from math import inf
from subprocess import TimeoutExpired
from time import monotonic, sleep
from typing import Final

import psutil

from ...definitions.registry import registry
from ...store.execute import read_statements
from ...utils.terminal import log_to_stderr
from ..forks import close_in_forks
from ..monkey_patches import is_patched
from ..process_changes import register_undo, tracking_logger_changes
from ..watchdog import run_in_thread
from .inheritance import (
    OpenFiles,
    close_django_connections,
    explain_open_pipes,
    explain_open_sockets,
    find_lost_threads,
    list_native_threads,
    list_threads,
)
from .messages import Descriptor, Reply, Request, encode, receive, socket_pair
from .template import Template, fork

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds that the template gets to reply, and to exit.
_REPLY_WITHIN: Final = 30.0
_END_WITHIN: Final = 2.0

_FALLBACK: Final = "--preload is not in effect, so each new process loads the project. %s"

#: The exit code of a process that has outlived the template, which alone could have read it.
_UNKNOWN_EXIT_CODE: Final = 255

#: Seconds between checks on such a process.
_CHECK_ORPHAN_EVERY: Final = 0.05


class ForkedProcess:
    """The handle on a child that was forked from the template.

    It has the methods of ``Popen`` that pools and the supervisor use. They are thread-safe.
    """

    def __init__(self, pid: int, status: socket.socket) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._status = status
        self._process: psutil.Process | None = None
        with suppress(psutil.Error):
            self._process = psutil.Process(pid)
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
        while self._process and _is_running(self._process):
            if monotonic() >= deadline:
                raise TimeoutError
            sleep(_CHECK_ORPHAN_EVERY)
        # The first process of a container adopts orphans, and has to reap them.
        with suppress(ChildProcessError):
            has_exited, wait_status = os.waitpid(self.pid, os.WNOHANG)
            if has_exited:
                return os.waitstatus_to_exitcode(wait_status)
        return _UNKNOWN_EXIT_CODE


def _is_running(process: psutil.Process) -> bool:
    """Return whether a process is running, and not a later one with the same id."""
    with suppress(psutil.Error):
        # A zombie with several threads is still running: only its main thread has ended.
        has_exited = process.status() == psutil.STATUS_ZOMBIE and process.num_threads() == 1
        return process.is_running() and not has_exited
    return False


class TemplateClient:
    """This process's connection to the template, if there is one."""

    def __init__(self) -> None:
        self._channel: socket.socket | None = None
        self._pid = 0
        self._last_obstacle = ""

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the template process during the ``with`` block. If it can't start, log why.

        Enter the block before starting any thread.
        """
        with ExitStack() as cleanup:
            lost_threads: list[str] = []
            if not (obstacle := _prepare_for_fork()):
                try:
                    lost_threads = self._start(cleanup)
                except OSError as error:
                    obstacle = f"The template process could not start: {error}"
            # Set up logging only after the fork, because each child sets up its own handler.
            with tracking_logger_changes("django_pgjobs"):
                log_to_stderr()
            if obstacle:
                logger.warning(_FALLBACK, obstacle)
            else:
                logger.info("project preloaded: template_pid=%s", self._pid)
            if lost_threads:
                logger.warning(
                    "With --preload, child processes lack the threads that the project has "
                    "started at import: %s. A job that needs them can hang. In that case, move "
                    "what starts them, such as loading a model, into an on_process_start hook.",
                    ", ".join(dict.fromkeys(lost_threads)),
                )
            yield

    def fork(
        self, function: str, args: Sequence[int | str], *, label: str, is_worker: bool
    ) -> ForkedProcess | None:
        """Return a new child, or None if there is no usable template. See ``start_process``.

        Raises:
            OSError: The template didn't reply. It may have started a child, so the descriptors
                must not be passed to another.
        """
        if (channel := self._channel) is None:
            return None
        passed = {index: arg for index, arg in enumerate(args) if isinstance(arg, Descriptor)}
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        request = Request(
            function,
            list(args),
            label,
            is_worker,
            descriptor_positions=list(passed),
            blocked_signals=list(mask),
        )
        # The template replies on this socket, and later sends the child's exit code there.
        status, template_end = socket_pair()
        close_in_forks(status, template_end)
        with ExitStack() as unless_started:
            unless_started.enter_context(status)
            try:
                with template_end:
                    descriptors = [template_end.fileno(), channel.fileno(), *passed.values()]
                    socket.send_fds(channel, [encode(request)], descriptors)
            except ConnectionError:
                return None
            reply = self._receive_reply(status)
            if not reply.pid:
                return None
            unless_started.pop_all()
        return ForkedProcess(reply.pid, status)

    def _receive_reply(self, status: socket.socket) -> Reply:
        with self._killing_if_hung():
            reply = Reply(*receive(status, _REPLY_WITHIN))
        if reply.obstacle and reply.obstacle != self._last_obstacle:
            self._last_obstacle = reply.obstacle
            run_in_thread(logger.warning, _FALLBACK, reply.obstacle)
        return reply

    @contextmanager
    def _killing_if_hung(self) -> Iterator[None]:
        """Kill the template if it doesn't reply in time.

        A library's fork hook may wait forever for a lock whose thread didn't survive the fork.
        """
        try:
            yield
        except TimeoutError:
            os.kill(self._pid, signal.SIGKILL)
            raise

    def _start(self, cleanup: ExitStack) -> list[str]:
        """Start the template, and return the names of the threads that it lacks."""
        threads = list_threads()
        files = OpenFiles()
        # Hide the existing objects from the garbage collector. It writes to every object that it
        # visits, which would defeat copy-on-write.
        gc.freeze()
        register_undo(gc.unfreeze)
        channel, requests = socket_pair()
        self._connect(channel)

        def run_template() -> int:
            self._channel = None
            self._pid = os.getpid()
            return Template(requests, files, self._connect).run()

        cleanup.callback(self._disconnect)
        with requests:
            self._pid = fork(run_template)
        watcher = threading.Thread(
            target=self._wait_for_template_exit, name="pgjobs-template", daemon=True
        )
        watcher.start()
        cleanup.callback(self._stop, watcher)
        with self._killing_if_hung():
            restarted = receive(channel, _REPLY_WITHIN)
        # List these after the fork: OpenBLAS ends its threads before one, and restarts them later.
        threads += list_native_threads()
        return find_lost_threads(threads, restarted)

    def _connect(self, channel: socket.socket) -> None:
        self._channel = channel
        close_in_forks(channel)

    def _disconnect(self) -> None:
        if (channel := self._channel) is not None:
            self._channel = None
            channel.close()

    def _stop(self, watcher: threading.Thread) -> None:
        self._disconnect()
        watcher.join(_END_WITHIN)

    def _wait_for_template_exit(self) -> None:
        # The project may reap children itself.
        with suppress(ChildProcessError):
            os.waitpid(self._pid, 0)
        if self._channel is not None:
            logger.warning(_FALLBACK, "The template process has died. Restart to preload again.")


def _prepare_for_fork() -> str:
    """Load what children need, and close what they can't share. Return the obstacle, if any."""
    system: str = sys.platform
    if system != "linux":
        return "Forking is only safe on Linux."
    registry.discover_as_worker()
    if is_patched():
        return "Children would inherit the monkey patches of gevent or eventlet."
    read_statements()
    close_django_connections()
    return explain_open_sockets() or explain_open_pipes()


template: Final = TemplateClient()
