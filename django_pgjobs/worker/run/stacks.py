"""The stacks of running handlers. They never include local variables.

The worker shows a stack when an operator inspects a job, and stores one when it abandons or kills
a handler. An async handler that is called through an asgiref adapter runs in a task that its pool
doesn't know. So that task is *noted* here, which lets the pool read its stack or cancel it.
"""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from types import CodeType
from typing import Any, Final

from ...handler.context import JobContext, captured_log
from ...handler.errors import MAX_TRACEBACK, storable
from ..attempts import Attempt
from ..frames import Location, format_stack, frames_of_thread, locate_coroutine, locate_thread

#: A frame as faulthandler writes it.
_FAULTHANDLER_FRAME: Final = re.compile(r'^  File "(.+)", line (\d+) in (.+)$', re.MULTILINE)

#: The tasks that asgiref has created for async handlers, and their threads, by ``id(context)``.
_noted_tasks: Final[dict[int, tuple[asyncio.Task[Any], int]]] = {}


@contextmanager
def noting_task(context: JobContext) -> Iterator[None]:
    """Register the current task as the one that runs a job's handler.

    The pool can't find that task itself: it sees only the asgiref adapter that is waiting for it.
    """
    if task := asyncio.current_task():
        _noted_tasks[id(context)] = task, threading.get_ident()
    try:
        yield
    finally:
        _noted_tasks.pop(id(context), None)


def _locate_noted_task(context: JobContext) -> list[Location]:
    """Return where the task that was noted for a job is, or nothing if there is none."""
    noted = _noted_tasks.get(id(context))
    return locate_task(*noted) if noted else []


def cancel_noted_task(context: JobContext) -> bool:
    """Cancel the task that was noted for a job, from any thread. Return whether there is one."""
    task, _ = _noted_tasks.get(id(context), (None, None))
    if task is not None:
        # The loop may have closed just now.
        with suppress(RuntimeError):
            task.get_loop().call_soon_threadsafe(task.cancel)
    return task is not None


def locate_task(task: asyncio.Task[Any], thread_id: int | None) -> list[Location]:
    """Return where a task is, whose event loop runs in the given thread."""
    coroutine = task.get_coro()
    if getattr(coroutine, "cr_running", False):
        return locate_thread(thread_id)
    return locate_coroutine(coroutine)


def parse_dump(dump: str) -> list[Location]:
    """Return the last stack that faulthandler wrote, outermost call first."""
    matches = _FAULTHANDLER_FRAME.findall(dump.rpartition("(most recent call first):")[2])
    return [(path, int(line), name) for path, line, name in reversed(matches)]


def is_inside(thread_id: int, *codes: CodeType) -> bool:
    """Return whether a thread's stack has a frame of one of these code objects."""
    return any(frame.f_code in codes for frame in frames_of_thread(thread_id))


# Snapshots show an operator what a running handler is doing.


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A handler's stack, which is empty if it isn't running, and its log so far.

    It has no source lines, so that a child process can send it quickly. Beside a busy handler,
    each read of a file would wait for the GIL.
    """

    locations: Sequence[Location] = ()
    log: str | None = None

    @property
    def stack(self) -> str:
        """The stack in the format of a traceback."""
        return storable(format_stack(self.locations), MAX_TRACEBACK)


def take_snapshot(attempt: Attempt, locations: list[Location]) -> Snapshot:
    """Return the snapshot of a handler in this process, given where its thread or task is."""
    # A chunk's handler runs in the context of the first job whose arguments could be decoded.
    contexts = [member.context for member in attempt.chunk_members]
    # Take the first stack of a noted task, if there is one, and the first log.
    locations = next(filter(None, map(_locate_noted_task, contexts)), locations)
    log = next(filter(None, map(captured_log, contexts)), None)
    # has_failed=True returns the log even if only failed attempts keep theirs.
    return Snapshot(locations, log.text(has_failed=True) if log else None)
