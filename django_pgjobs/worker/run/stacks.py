"""The stacks of running handlers, as text. They never include local variables.

The worker shows a stack when an operator inspects a job, and stores one when it abandons or kills
a handler. An async handler that is called through an asgiref adapter runs in a task that its pool
doesn't know. So that task is *noted* here, which lets the pool read its stack or cancel it.
"""

from __future__ import annotations

import asyncio
import re
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from types import CodeType
from typing import Any, Final

from ...handler.context import JobContext, captured_log
from ...handler.errors import MAX_TRACEBACK, storable
from ..attempts import Attempt
from ..frames import frames_of_thread, stack_of_coroutine, stack_of_thread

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


def stack_of_noted_task(context: JobContext) -> str:
    """Return the stack of the task that was noted for a job, or "" if there is none."""
    noted = _noted_tasks.get(id(context))
    return stack_of_task(*noted) if noted else ""


def cancel_noted_task(context: JobContext) -> bool:
    """Cancel the task that was noted for a job, from any thread. Return whether there is one."""
    task, _ = _noted_tasks.get(id(context), (None, None))
    if task is not None:
        # The loop may have closed just now.
        with suppress(RuntimeError):
            task.get_loop().call_soon_threadsafe(task.cancel)
    return task is not None


def stack_of_task(task: asyncio.Task[Any], thread_id: int | None) -> str:
    """Return the stack of a task whose event loop runs in the given thread."""
    coroutine = task.get_coro()
    if getattr(coroutine, "cr_running", False):
        return stack_of_thread(thread_id)
    return stack_of_coroutine(coroutine)


def stack_of_dump(dump: str) -> str:
    """Convert the last stack that faulthandler wrote to the format of a traceback."""
    matches = _FAULTHANDLER_FRAME.findall(dump.rpartition("(most recent call first):")[2])
    frames = [traceback.FrameSummary(path, int(line), name) for path, line, name in matches]
    return "".join(traceback.StackSummary.from_list(frames[::-1]).format())


def is_inside(thread_id: int, *codes: CodeType) -> bool:
    """Return whether a thread's stack has a frame of one of these code objects."""
    return any(frame.f_code in codes for frame in frames_of_thread(thread_id))


# Snapshots show an operator what a running handler is doing.


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A handler's stack, which is empty if it isn't running, and its log so far."""

    stack: str = ""
    log: str | None = None


def take_snapshot(attempt: Attempt, stack: str) -> Snapshot:
    """Return the snapshot of a handler in this process, given the stack of its thread or task."""
    # A chunk's handler runs in the context of the first job whose arguments could be decoded.
    contexts = [member.context for member in attempt.chunk_members]
    # Take the first stack of a noted task, if there is one, and the first log.
    stack = next(filter(None, map(stack_of_noted_task, contexts)), stack)
    log = next(filter(None, map(captured_log, contexts)), None)
    # has_failed=True returns the log even if only failed attempts keep theirs.
    return Snapshot(storable(stack, MAX_TRACEBACK), log.text(has_failed=True) if log else None)
