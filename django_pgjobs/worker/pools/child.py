"""Child process of the process pool, and its messages: JSON text, never pickles.

It runs one job at a time, in its main thread.

::

    worker   -> process   a ClaimedJob
    process  -> worker    Ready, then for each job ProgressMessage, any number of times, and Done

A second, one-way pipe carries the worker's commands, which must not wait for a handler: cancel the
job, the worker stops. End of file there means that the worker is dead.
"""

from __future__ import annotations

import ctypes
import dataclasses
import faulthandler
import json
import os
import signal
import sys
import threading
from datetime import timedelta
from multiprocessing.connection import Connection
from time import sleep
from typing import Any, Final

import django

from ...conf import PgJobsSettings, get_settings
from ...definitions.pools import PROCESSES
from ...definitions.registry import Registry, registry
from ...states import Outcome
from ...store.claim import ClaimedJob
from ...store.execute import FenceToken, WorkerId, read_statements
from ...store.finish import AttemptOutcome, Ending, Recorded, Success
from ...terminal import log_to_stderr
from ..attempts import Attempt, context_of
from ..capacity import RunTime
from ..run.connection_cleanup import QueryMonitor
from ..run.deadlines import DeadlineWatch
from ..run.execution import Execution
from ..run.log_capture import LogCapture
from ..watchdog import resident_bytes

#: Commands of the worker.
STOPPING: Final = b"stopping"
CANCEL: Final = b"cancel "

_PR_SET_PDEATHSIG: Final = 1

#: Seconds between two checks for progress of the handler.
_REPORT_EVERY: Final = 0.2


@dataclasses.dataclass(frozen=True, slots=True)
class Ready:
    """The process has loaded the project and waits for its first job."""


@dataclasses.dataclass(frozen=True, slots=True)
class Done:
    """A job has ended.

    Attributes:
        outcome: of the attempt.
        memory: resident bytes of the process.
        lacks_memory: the handler has ended with a MemoryError.
    """

    outcome: AttemptOutcome
    memory: int
    lacks_memory: bool


@dataclasses.dataclass(frozen=True, slots=True)
class ProgressMessage:
    """Progress that a handler has reported."""

    current: float
    total: float | None
    message: str


Message = ClaimedJob | Ready | ProgressMessage | Done

_CLASSES: Final[dict[str, type[Any]]] = {
    cls.__name__: cls
    for cls in (ClaimedJob, Ready, ProgressMessage, Done, Success, Ending, Recorded)
}


def encode(message: Message) -> bytes:
    """Serialize a message as JSON."""
    return json.dumps(message, default=_encode).encode()


def decode(text: bytes) -> Any:
    """Deserialize a message from JSON."""
    return json.loads(text, object_hook=_decode)


def _encode(value: Any) -> dict[str, Any]:
    if isinstance(value, timedelta):
        return {"$": "timedelta", "microseconds": value // timedelta(microseconds=1)}
    values = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return {"$": type(value).__name__, **values}


def _decode(values: dict[str, Any]) -> Any:
    kind = values.pop("$")
    if kind == "timedelta":
        return timedelta(microseconds=values["microseconds"])
    if kind == Ending.__name__:
        values["outcome"] = Outcome(values["outcome"])
    if kind == ClaimedJob.__name__:
        values["gates"] = tuple(values["gates"])
    return _CLASSES[kind](**values)


def main(jobs: int, commands: int, last_words: int, parent: int, worker_id: str) -> None:
    """Load the project and run jobs until there are no more.

    Args:
        jobs: descriptor of the socket for jobs and their outcomes.
        commands: descriptor of the pipe of commands.
        last_words: descriptor of the pipe to which a crash writes its stack.
        parent: the worker's process id.
        worker_id: of the worker.
    """
    _ignore_stop_signals()
    _die_with(parent)
    faulthandler.enable(file=last_words, all_threads=False)
    child = Child(_own(jobs), _own(commands), WorkerId(worker_id), last_words)
    child.start_commands()
    django.setup()
    log_to_stderr()
    read_statements()
    child.serve(registry, get_settings())
    # Not os._exit(): the project may have registered functions with atexit.
    sys.exit(0)


class Child:
    """One process of the pool.

    Args:
        jobs: receives jobs, sends outcomes.
        commands: receives what must not wait for the handler.
        worker_id: of the worker.
        last_words: descriptor of the pipe for the stack of a hung handler.
    """

    def __init__(
        self, jobs: Connection, commands: Connection, worker_id: WorkerId, last_words: int
    ) -> None:
        self._jobs = jobs
        self._commands = commands
        self._worker_id = worker_id
        self._last_words = last_words
        self._stopping = threading.Event()
        self._attempt: Attempt | None = None
        self._sending = threading.Lock()
        self._unwanted: FenceToken | None = None

    def start_commands(self) -> None:
        """Start the thread that receives commands."""
        threading.Thread(
            target=self._receive_commands, name="pgjobs-commands", daemon=True
        ).start()

    def serve(self, definitions: Registry, settings: PgJobsSettings) -> None:
        """Run jobs until the worker closes the socket."""
        execution = Execution.from_settings(
            settings,
            registry=definitions,
            run_time=RunTime(),
            watch=DeadlineWatch(),
            # The worker kills this process, also when it cannot react any more.
            on_overdue=lambda attempt: None,
            worker_id=self._worker_id,
        )
        QueryMonitor(comments=settings.comment_queries).start()
        LogCapture.start(settings, definitions)
        threading.Thread(target=self._report_progress, name="pgjobs-progress", daemon=True).start()
        self._send(Ready())
        while (job := self._next_job()) is not None:
            definition = definitions.load(job.job_name)
            if definition is not None and definition.timeout is not None:
                # Written by a thread that needs no lock of the interpreter, just before the
                # worker kills this process.
                seconds = (definition.timeout + settings.timeout_grace).total_seconds()
                faulthandler.dump_traceback_later(seconds, file=self._last_words)
            is_chunked = definition is not None and definition.chunk is not None
            attempt = self._begin(job, is_chunked=is_chunked)
            outcome = execution.run(attempt)
            faulthandler.cancel_dump_traceback_later()
            # A timer that the handler has left would go off in the next job.
            signal.setitimer(signal.ITIMER_REAL, 0)
            self._attempt = None
            self._send(Done(outcome, resident_bytes(), attempt.lacks_memory))

    def _send(self, message: Message) -> None:
        with self._sending:
            self._jobs.send_bytes(encode(message))

    def _report_progress(self) -> None:
        sent: tuple[Attempt | None, ProgressMessage | None] = None, None
        while True:
            sleep(_REPORT_EVERY)
            attempt = self._attempt
            message = _progress_of(attempt) if attempt is not None else None
            with self._sending:
                # Never after the end of its job.
                if message is not None and (attempt, message) != sent and self._attempt is attempt:
                    self._jobs.send_bytes(encode(message))
                    sent = attempt, message

    def _next_job(self) -> ClaimedJob | None:
        try:
            job: ClaimedJob = decode(self._jobs.recv_bytes())
        except (EOFError, OSError):
            return None
        return job

    def _begin(self, job: ClaimedJob, *, is_chunked: bool) -> Attempt:
        context = context_of(job, self._worker_id, self._stopping, is_chunked=is_chunked)
        self._attempt = attempt = Attempt(job, context, PROCESSES)
        # The command may have come before the job.
        if self._unwanted == job.fence_token:
            context.cancel()
        return attempt

    def _receive_commands(self) -> None:
        while True:
            try:
                command = self._commands.recv_bytes()
            except (EOFError, OSError):
                # The worker is dead. Its jobs will run elsewhere.
                os._exit(1)
            if command == STOPPING:
                self._stopping.set()
            elif command.startswith(CANCEL):
                self._unwanted = FenceToken(int(command.removeprefix(CANCEL)))
                attempt = self._attempt
                if attempt is not None and attempt.job.fence_token == self._unwanted:
                    attempt.context.cancel()


def _progress_of(attempt: Attempt) -> ProgressMessage | None:
    progress = attempt.context.last_progress
    current, total, message = (None, None, "") if progress is None else progress.latest
    return None if current is None else ProgressMessage(current, total, message)


def _ignore_stop_signals() -> None:
    """Ignore SIGTERM and SIGINT: the worker decides when this process stops.

    Ctrl-C and many process managers send their signal to every process, but a running job may go
    on until the worker ends it.
    """
    for number in (signal.SIGTERM, signal.SIGINT):
        # Not SIG_IGN: that would be inherited by programs that a handler starts.
        signal.signal(number, _ignore)
        signal.siginterrupt(number, False)
    # The worker's thread has blocked them until here.
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM, signal.SIGINT})


def _ignore(number: int, frame: Any) -> None:
    """Do nothing."""


def _die_with(parent: int) -> None:
    """Have the kernel kill this process when its worker dies, also while it runs C code.

    Linux only. Elsewhere the thread that listens for commands ends the process as soon as the
    interpreter lets it run.
    """
    if sys.platform == "linux":
        ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


def _own(descriptor: int) -> Connection:
    """Close a descriptor in children of this process: an open copy would hide its death."""
    os.set_inheritable(descriptor, False)
    connection = Connection(descriptor)
    os.register_at_fork(after_in_child=connection.close)
    return connection
