"""Run Django management commands on a schedule, as cron would."""

from __future__ import annotations

import codecs
import ctypes
import io
import os
import shlex
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache
from select import select
from threading import Event, Thread
from typing import Any, Final, TextIO

from django.core import management
from django.core.management import BaseCommand, CommandError

from . import Job, JobContext, job
from .definitions.definition import IMPLIED_LIMITS
from .exceptions import DuplicateJobName, InvalidHandler

__all__ = ["schedule_command"]

#: Characters kept from the start and from the end of the output. Together they fit within the
#: size limit of a job's output.
_HEAD_LENGTH: Final = 900_000
_TAIL_LENGTH: Final = 20_000

#: The standard streams of the command that is running in this thread, by their names in ``sys``.
_streams: Final[ContextVar[dict[str, TextIO]]] = ContextVar("pgjobs_command_streams")


def schedule_command(command: str, /, *arguments: object, **options: Any) -> Job[[], None]:
    """Declare a job that runs a management command on a schedule, and return the job.

    What the command prints is the job's output. The job takes no arguments, so only the code
    decides what runs.

    Args:
        command: what you would type after ``manage.py``, such as ``"send_digest --days 7"``.
        *arguments: further arguments, which are converted to strings and not split.
        **options: the options of ``@job``, including ``cron`` or ``every``. ``name`` defaults to
            ``manage.COMMAND``, ``max_attempts`` to 1, and ``overlap`` to ``"skip"``. Unless you
            allow overlaps, ``concurrency`` defaults to 1.

    Raises:
        InvalidHandler: the command line or an option is invalid.
        InvalidSchedule: a schedule option is invalid, or another schedule has the same name.
        DuplicateJobName: another job has the same name.
    """
    words = (*_split(command), *map(str, arguments))
    name = options.get("name") or f"manage.{words[0]}"
    options["name"] = name
    options.setdefault("max_attempts", 1)
    has_own_limit = "concurrency" in options
    is_limit_implied = options.get("overlap") != "allow" and not has_own_limit
    if is_limit_implied:
        # The overlap policy knows nothing of manual runs, or of the job's other schedules.
        options["concurrency"] = 1
    options.setdefault("overlap", "allow" if options.get("catch_up") == "catch_up" else "skip")
    handler = _make_handler(words)
    # For the system check, and for JobDefinition.needs_fresh_process.
    vars(handler).update(
        pgjobs_command=words[0], pgjobs_command_line=command, pgjobs_command_arguments=words[1:]
    )
    try:
        declared: Job[[], None] = job(**options)(handler)
    except DuplicateJobName as error:
        raise DuplicateJobName(
            f"There is already a job named {name!r}. To schedule {words[0]} again, pass another "
            "name to schedule_command(…, name=…)."
        ) from error
    # Note whether the concurrency limit is ours, and not the project's. Jobs with the same command
    # line share a handler, so the note is kept by job name, and only once the name is accepted.
    implied_limits = vars(handler).setdefault(IMPLIED_LIMITS, {})
    implied_limits[name] = is_limit_implied
    return declared


def _split(command: object) -> list[str]:
    try:
        words = shlex.split(command) if isinstance(command, str) else []
    except ValueError as error:
        raise InvalidHandler(f"Invalid command line {command!r}: {error}.") from None
    if not words:
        raise InvalidHandler(f"Expected a command such as 'clearsessions', not {command!r}.")
    return words


# Cached, because a module that is imported twice must declare the same function.
@cache
def _make_handler(words: tuple[str, ...]) -> Callable[[JobContext], None]:
    """Return the handler that runs a command line, and turns its exit code into an outcome."""

    def run_command(context: JobContext) -> None:
        # A job that has a process to itself can redirect that process's file descriptors.
        capture = _capture_process if context._owns_process else _capture_thread
        with _OutputBuffer(context) as buffer, capture(buffer) as output:
            try:
                _call(*words, output=output)
            except CommandError as error:
                if error.returncode:
                    raise
                print(error, file=output)
            except SystemExit as error:
                if (code := error.code) not in (None, 0):
                    how = f"code {code:d}." if isinstance(code, int) else f"code 1: {code}"
                    failure = CommandError(f"{words[0]} exited with {how}")
                    # Keep the traceback of the exit, because errors are grouped by their frames.
                    raise failure.with_traceback(error.__traceback__) from error
                # The command has succeeded, but the worker has to see that exit too, to check
                # whether it rolled back a transaction.
                raise

    return run_command


def _call(name: str, *arguments: str, output: TextIO) -> None:
    app = management.get_commands().get(name)
    command: Any = management.load_command_class(app, name) if isinstance(app, str) else name
    if isinstance(command, BaseCommand | str):
        # Passing the streams lets the command's own threads use them too.
        management.call_command(command, *arguments, stdout=output, stderr=output)
    else:
        # django-click's commands take no streams, and only this call gives their exit codes.
        command.run_from_argv(["manage.py", name, *arguments])


@contextmanager
def _capture_process(buffer: _OutputBuffer) -> Iterator[TextIO]:
    """Send what this process and its subprocesses print to the job's output."""
    source, sink = os.pipe()
    is_done = Event()

    def copy() -> None:
        # End of file may never come: a helper such as multiprocessing's keeps the pipe open. So
        # once the command is done, read one last time and stop.
        is_last = False
        while not is_last:
            is_last = is_done.is_set()
            readable, _, _ = select([source], [], [], 0 if is_last else 0.05)
            if readable:
                buffer.write(os.read(source, 2**20))  # enough to empty the pipe

    copier = Thread(target=copy, name="pgjobs-output", daemon=True)
    copier.start()
    original_out = os.dup(1)
    original_err = os.dup(2)
    _redirect(sink, sink)
    try:
        yield sys.stdout
    finally:
        _redirect(original_out, original_err)
        is_done.set()
        copier.join()
        for descriptor in (source, sink, original_out, original_err):
            os.close(descriptor)


def _redirect(out: int, err: int) -> None:
    """Flush the buffers of Python and C, and replace standard output and standard error."""
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError, OSError, ValueError):  # the command has removed or closed it
            stream.flush()
    ctypes.CDLL(None).fflush(None)
    os.dup2(out, 1)
    os.dup2(err, 2)


@contextmanager
def _capture_thread(buffer: Any) -> Iterator[TextIO]:
    """Send what this thread prints to the job's output, and give it an empty standard input."""
    output = io.TextIOWrapper(buffer, "utf-8", "backslashreplace", write_through=True)
    with open(os.devnull, encoding="utf-8") as nothing:
        streams: dict[str, TextIO] = {"stdin": nothing, "stdout": output, "stderr": output}
        for name in streams:
            # Never undone, because another thread may be running a command too.
            if not isinstance(stream := getattr(sys, name), _StreamProxy | None):
                setattr(sys, name, _StreamProxy(name, stream))
        token = _streams.set(streams)
        try:
            yield output
        finally:
            _streams.reset(token)


class _StreamProxy:
    """A standard stream that is redirected only where a command is running."""

    def __init__(self, name: str, original: TextIO) -> None:
        self._name = name
        self._original = original

    def __getattr__(self, attribute: str) -> Any:
        return getattr(_streams.get({}).get(self._name, self._original), attribute)

    def __iter__(self) -> Iterator[str]:
        return self

    def __next__(self) -> str:
        return next(_streams.get({}).get(self._name, self._original))


class _OutputBuffer(io.RawIOBase):
    """Writes to a job's output, and leaves out the middle if there is too much.

    The start is written at once. The end, which has the command's result, is written on exit.
    """

    def __init__(self, context: JobContext) -> None:
        self._context = context
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._size = 0
        self._tail = ""

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        """Return the worker's standard output, for a subprocess."""
        return 1

    def write(self, data: Any) -> int:
        text = self._decoder.decode(data)
        room = max(_HEAD_LENGTH - self._size, 0)
        self._size += len(text)
        # Even an empty write counts as progress.
        self._context.write(text[:room])
        self._tail = (self._tail + text[room:])[-_TAIL_LENGTH:]
        return len(data)

    def __exit__(self, *error: object) -> None:
        # It stays open, because the command's threads and log handlers may keep the stream.
        if (omitted := self._size - _HEAD_LENGTH - _TAIL_LENGTH) > 0:
            self._context.write(f"\n… {omitted} characters …\n")
        if self._tail:
            self._context.write(self._tail)
