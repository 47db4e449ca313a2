"""The code that runs in a child process of the process pool.

A child runs one job at a time, in its main thread. See messages.py for the protocol.

Besides that, one thread receives the worker's commands, and another sends it progress and output.
An attempt's *leftovers* are the programs, threads and queries that its handler has left running.
With ``--preload``, the child is forked from the *template*, a process that has loaded the project.
"""

from __future__ import annotations

import _thread
import ctypes
import faulthandler
import os
import signal
import sys
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from multiprocessing.connection import Connection
from time import sleep
from types import FrameType
from typing import Any, Final

from ...conf import PgJobsSettings, get_settings
from ...definitions.pools import PROCESSES
from ...definitions.registry import Registry, registry
from ...handler.context import (
    JobContext,
    StopReason,
    reported_progress,
    tell_to_stop,
)
from ...handler.output import FLUSH_WITHIN, Output, Section
from ...handler.timeouts import uninterruptible
from ...store.claim.claiming import ClaimedJob
from ...store.execute import WorkerId, read_statements
from ...store.finish.finishing import EndedJob
from ...utils.decimals import note_decimal_context
from ...utils.terminal import log_to_stderr
from ..attempts import Attempt, build_context
from ..extensions import find_extension
from ..forks import close_in_forks, isolate_forks
from ..frames import locate_thread
from ..memory import MemoryTrimmer
from ..process_hooks import prepare_process
from ..run.connections.cleanup import QueryMonitor, clean_connections
from ..run.connections.reuse import start_reusing_sessions, stop_reusing_sessions
from ..run.execution import Execution
from ..run.handler_call import sync_chain
from ..run.log_capture import LogCapture
from ..run.outcomes.failures import requeued
from ..run.slots import repair_slot, return_pooled_connections
from ..run.stacks import Snapshot, take_snapshot
from ..run.stopping.deadlines import DeadlineWatch
from ..run.stopping.leftovers import end_leftovers, needs_new_process
from ..run.stopping.sharing import skip_shared_search
from ..startup import is_preloaded, run_in_project
from ..watchdog import resident_bytes
from .messages import (
    CANCEL,
    END_LEFTOVERS,
    FORCE_STOP,
    INSPECT,
    STOPPING,
    STORED,
    Done,
    Extended,
    Message,
    OutputMessage,
    ProgressMessage,
    Ready,
    Shielded,
    TimeLimits,
    decode,
    encode,
)

#: Makes the process write its stack. Unlike SIGUSR1, it is harmless if a handler resets it.
DUMP_SIGNAL: Final = getattr(signal, "SIGURG", signal.SIGTERM)

_PR_SET_PDEATHSIG: Final = 1

#: Seconds between checks for new progress from the handler.
_REPORT_EVERY: Final = 0.2

#: Seconds between those checks once the handler has output to pass on too.
_RELAY_EVERY: Final = 0.05

#: Set when a force stop has begun, which ends with this process killing itself.
_is_killing_itself: Final = threading.Event()


#: Numbers the flushes of all attempts, because a late confirmation can arrive during the next one.
_flush_numbers: Final = count()


def main(  # noqa: PLR0917 - start_process() passes arguments by position
    jobs: int, commands: int, crash_stack: int, dump: int, parent: int, worker_id: str
) -> None:
    """Load the project and run jobs until the worker closes the socket.

    Args:
        jobs: The file descriptor of the socket for jobs and their outcomes.
        commands: The file descriptor of the command pipe.
        crash_stack: The file descriptor of the pipe for the stack of a crashed handler.
        dump: The file descriptor of the pipe for the stack that DUMP_SIGNAL asks for.
        parent: The worker's process id.
    """
    _ignore_stop_signals()
    # A forked child needn't ask the kernel: the template kills it if its worker dies.
    if not is_preloaded():
        _die_with(parent)
    isolate_forks()
    faulthandler.enable(file=crash_stack, all_threads=False)
    # A crash in a handler's child must not be reported as ours.
    os.set_inheritable(crash_stack, False)
    os.register_at_fork(after_in_child=faulthandler.disable)
    faulthandler.register(DUMP_SIGNAL, file=dump, all_threads=False)
    os.set_inheritable(dump, False)
    child = Child(_wrap_descriptor(jobs), _wrap_descriptor(commands), WorkerId(worker_id))
    child.start_commands()

    def serve() -> None:
        # The project may have installed handlers of its own.
        _ignore_stop_signals()
        log_to_stderr()
        read_statements()
        child.serve(registry, get_settings())

    run_in_project(serve)


class Child:
    """One process of the pool, seen from the inside. ``main`` describes the arguments."""

    def __init__(self, jobs: Connection, commands: Connection, worker_id: WorkerId) -> None:
        self._jobs = jobs
        self._commands = commands
        self._worker_id = worker_id
        self._stopping = threading.Event()
        self._attempt: Attempt | None = None
        self._relay = OutputRelay(self._send)
        self._send_lock = threading.Lock()
        # By how much progress has extended the job's timeout, as far as the worker knows.
        self._sent_extra_seconds = 0.0
        # The latest cancel command, by fencing token, in case it arrives before its job.
        self._stop_reason_by_token: dict[int, StopReason] = {}

    def start_commands(self) -> None:
        """Start the thread that receives commands."""
        threading.Thread(
            target=self._receive_commands, name="pgjobs-commands", daemon=True
        ).start()

    def serve(self, definitions: Registry, settings: PgJobsSettings) -> None:
        """Run jobs until the worker closes the socket."""
        out_of_memory = threading.Event()
        execution = self._set_up(definitions, settings, out_of_memory)
        # Celery's extension of the worker, if there is one, sends each task's time limits.
        if extension := find_extension(definitions):
            extension.child_starting(lambda soft, hard: self._send(TimeLimits(soft, hard)))
        # A receiver of Celery's worker_process_init may have replaced the context.
        note_decimal_context()
        if not prepare_process():
            sys.exit(1)
        self._send(Ready())
        job = self._receive()
        while job is not None:
            definition = definitions.load(job.job_name)
            is_chunked = definition is not None and definition.chunk is not None
            attempt = self._create_attempt(job, is_chunked=is_chunked)
            attempt.context._owns_process = bool(definition and definition.needs_fresh_process)

            # Run the job. The list of threads shows afterward which ones the handler has started.
            return_pooled_connections()
            threads = threading.enumerate()
            execution.run(attempt)
            # A timer that the handler left running would go off during the next job.
            signal.setitimer(signal.ITIMER_REAL, 0)
            with self._send_lock:
                self._attempt = None
                self._sent_extra_seconds = 0.0

            # Send the last output, clean up, and then send the outcome.
            self._relay.send_queued(is_last=True)
            repair_slot(attempt)
            # After a timeout or a stop, the handler may have left something that only ending this
            # process can stop.
            has_leftovers = attempt.is_cut_short and needs_new_process(attempt.context, threads)
            outcome = attempt.outcome or requeued(attempt)
            memory = resident_bytes()
            self._send(
                Done(outcome, attempt.seconds, memory, out_of_memory.is_set(), has_leftovers)
            )
            job = self._report_failure_and_receive(attempt)
        stop_reusing_sessions()
        if extension:
            extension.child_stopping()

    def _set_up(
        self, definitions: Registry, settings: PgJobsSettings, out_of_memory: threading.Event
    ) -> Execution:
        """Start what all jobs of this process need, and return the object that runs them."""
        watch = DeadlineWatch()
        # There is no on_overdue: if a handler is overdue, the worker kills this process.
        execution = Execution(
            registry=definitions,
            chain=sync_chain(settings.all_middleware, definitions),
            on_exhaustion=out_of_memory.set,
            watch=watch,
            grace=settings.timeout_grace,
        )
        QueryMonitor(comments=settings.comment_queries).start()
        # Reuse database sessions between jobs, if the settings allow it.
        start_reusing_sessions(watch)
        LogCapture.start(settings, definitions)
        threading.Thread(target=self._report_progress, name="pgjobs-progress", daemon=True).start()
        return execution

    def _send(self, message: Message) -> None:
        with self._send_lock:
            self._jobs.send_bytes(encode(message))

    def _report_progress(self) -> None:
        """Keep sending the worker the running job's output, progress and longer timeout."""
        last_sent: tuple[Attempt | None, ProgressMessage | None] = None, None
        trimmer = MemoryTrimmer()
        while True:
            trimmer.check(running=int(self._attempt is not None))
            attempt = self._attempt
            has_output = attempt is not None and attempt.context._output
            sleep(_RELAY_EVERY if has_output else _REPORT_EVERY)
            self._relay.send_queued()
            attempt = self._attempt
            progress = _build_progress_message(attempt) if attempt is not None else None
            with self._send_lock:
                # Read it again under the lock: this thread must say nothing of a job after Done.
                running = self._attempt
                if running is None:
                    continue
                if running.context._stop_reason and running.must_defer_cancellation:
                    # The job was told to stop, but a running step must be recorded first: put off
                    # the kill.
                    self._jobs.send_bytes(encode(Shielded()))
                is_new = (attempt, progress) != last_sent
                if progress is not None and is_new and self._attempt is attempt:
                    self._jobs.send_bytes(encode(progress))
                    last_sent = attempt, progress
                self._report_longer_timeout(running.context)

    def _report_longer_timeout(self, job: JobContext) -> None:
        """Put off the kill if progress has extended the timeout."""
        extra_seconds = job._timeout_extension.seconds
        time_left = job.time_left
        if extra_seconds > self._sent_extra_seconds and time_left is not None:
            self._sent_extra_seconds = extra_seconds
            if (seconds := (time_left + get_settings().timeout_grace).total_seconds()) > 0:
                extended = Extended(seconds, job._has_saved_progress)  # noqa: SLF001
                self._jobs.send_bytes(encode(extended))

    def _receive(self) -> Any:
        try:
            return decode(self._jobs.recv_bytes())
        except (EOFError, OSError):
            return None

    def _report_failure_and_receive(self, last: Attempt) -> Any:
        """Return the next job, or None if the worker has closed the socket.

        After a failure, the worker may first send what it has recorded. This process then logs the
        failure and reports it to Sentry, because only it has the exception.
        """
        message = self._receive()
        report = last.report
        last.report = None
        if not (report and isinstance(message, EndedJob)):
            return message
        report(message)
        # An idle process must not keep the exception, or a log handler's transaction.
        del report
        clean_connections()
        self._send(Ready())
        return self._receive()

    def _create_attempt(self, job: ClaimedJob, *, is_chunked: bool) -> Attempt:
        """Create a job's attempt, and make it the current one."""
        self._relay = OutputRelay(self._send)
        context = build_context(
            job, self._worker_id, self._stopping, is_chunked=is_chunked, sink=self._relay
        )
        attempt = Attempt(job, context, PROCESSES)
        self._attempt = attempt
        # The cancel command may have arrived before the job.
        if reason := self._stop_reason_by_token.get(job.fence_token):
            tell_to_stop(context, reason)
        return attempt

    def _receive_commands(self) -> None:
        while True:
            try:
                command = self._commands.recv_bytes()
            except (EOFError, OSError):
                # The worker has died. Its jobs will be retried elsewhere.
                os._exit(1)
            self._handle_command(command)

    def _handle_command(self, command: bytes) -> None:
        if command == STOPPING:
            self._stopping.set()
        elif command == INSPECT:
            self._send_snapshot()
        elif command == FORCE_STOP:
            self._force_stop()
        elif command.startswith(END_LEFTOVERS):
            job_id, token = map(int, command.removeprefix(END_LEFTOVERS).split())
            end_leftovers(JobContext(id=job_id, name="", _fence_token=token))
        elif command.startswith(STORED):
            self._relay.confirm(int(command.removeprefix(STORED)))
        elif command.startswith(CANCEL):
            token, reason = map(int, command.removeprefix(CANCEL).split())
            self._cancel(token, StopReason(reason))

    def _cancel(self, token: int, reason: StopReason) -> None:
        self._stop_reason_by_token = {token: reason}
        if (attempt := self._attempt) is not None and attempt.job.fence_token == token:
            tell_to_stop(attempt.context, reason)

    def _send_snapshot(self) -> None:
        """Answer even without a job, because silence means that a handler holds the GIL."""
        # The lock keeps the attempt from ending, so that the next job can't get its snapshot.
        with self._send_lock:
            attempt = self._attempt
            locations = locate_thread(threading.main_thread().ident)
            snapshot = take_snapshot(attempt, locations) if attempt else Snapshot(locations)
            # The worker closes the socket of an idle process that it no longer needs.
            with suppress(OSError):
                self._jobs.send_bytes(encode(snapshot))

    def _force_stop(self) -> None:
        """Kill this process and its children, but don't leave a query running on the server."""
        try:
            if (attempt := self._attempt) is not None:
                # The worker reports this attempt, so keep the lock and send nothing more.
                self._send_lock.acquire()
                # Freeze the main thread in _on_stop_signal(), so that the handler doesn't see its
                # query fail.
                _is_killing_itself.set()
                _thread.interrupt_main(signal.SIGTERM)
                # End all of the attempt's leftovers, without checking whether other jobs use them.
                skip_shared_search(attempt.context)
                end_leftovers(attempt.context)
        finally:
            os.killpg(os.getpid(), signal.SIGKILL)


def _build_progress_message(attempt: Attempt) -> ProgressMessage | None:
    progress = reported_progress(attempt.context)
    if progress is None:
        return None
    current, total, message = progress.latest
    return None if current is None else ProgressMessage(current, total, message)


def _ignore_stop_signals() -> None:
    """Ignore SIGTERM and SIGINT: the worker decides when this process stops.

    Ctrl-C and many process managers signal every process, but a running job must be able to finish
    during a graceful shutdown.
    """
    for number in (signal.SIGTERM, signal.SIGINT):
        # SIG_IGN would be inherited by the programs that a handler starts.
        signal.signal(number, _on_stop_signal)
        signal.siginterrupt(number, False)
    # They have been blocked until now: see _signals_blocked() in process_runner.py.
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM, signal.SIGINT})


def _on_stop_signal(number: int, frame: FrameType | None) -> None:
    """Do nothing, except to halt the main thread of a process that is about to kill itself."""
    while _is_killing_itself.is_set():
        sleep(1)


def _die_with(parent: int) -> None:
    """Ask the kernel to kill this process when its worker dies, even while it runs C code.

    Linux only. Elsewhere, the command thread exits the process as soon as it gets the GIL.
    """
    if sys.platform == "linux":
        ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


def _wrap_descriptor(descriptor: int) -> Connection:
    """Wrap a descriptor, and keep it from this process's children.

    A child's open copy would hide this process's death from the worker.
    """
    os.set_inheritable(descriptor, False)
    connection = Connection(descriptor)
    close_in_forks(connection)
    return connection


class OutputRelay:
    """The ``OutputSink`` of one attempt in a child process. Sends its text to the worker."""

    def __init__(self, send: Callable[[OutputMessage], None]) -> None:
        self._send = send
        self._queued: deque[tuple[Section, str]] = deque()
        self._lock = threading.Lock()
        # For each flush that is waiting, by its number: set when the worker has stored the text.
        self._confirmations: dict[int, threading.Event] = {}
        self._is_closed = False

    def add(self, output: Output, section: Section, text: str) -> None:
        """Queue text."""
        self._queued.append((section, text))

    @uninterruptible
    def flush(self) -> bool:
        """Send the queued text, and wait for the worker to confirm that it is stored."""
        number = next(_flush_numbers)
        is_stored = threading.Event()
        self._confirmations[number] = is_stored
        self.send_queued(flush=number)
        return is_stored.wait(FLUSH_WITHIN)

    def confirm(self, flush: int) -> None:
        """End the wait of a flush."""
        if is_stored := self._confirmations.pop(flush, None):
            is_stored.set()

    def send_queued(self, *, flush: int | None = None, is_last: bool = False) -> None:
        """Send the queued text to the worker.

        After a call with ``is_last``, nothing more is sent, or the next job would get the text.
        """
        with self._lock:
            writes = [self._queued.popleft() for _ in range(len(self._queued))]
            if (writes or flush is not None) and not self._is_closed:
                self._send(OutputMessage(writes, flush))
            if is_last:
                self._is_closed = True
