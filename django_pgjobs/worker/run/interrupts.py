"""Raise an exception in another thread, at a point where that leaves none of our locks held.

``PyThreadState_SetAsyncExc`` delivers an exception at the thread's next bytecode, which may lie
between an ``acquire()`` and its ``try``. So the sender looks at the thread's stack, and waits
while it is in such code. See https://docs.python.org/3/c-api/threads.html

A thread that logs in a loop is hardly ever found elsewhere, because it gives up the GIL when it
writes. It raises the exception itself, as it creates its next log record.
"""

from __future__ import annotations

import ctypes
import logging
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from opcode import opname
from subprocess import Popen
from time import sleep
from traceback import walk_stack
from types import FrameType
from typing import Any, Final

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import Atomic

from ...definitions.attempts.timeouts import MAY_INTERRUPT, interruptible, uninterruptible
from ..process_changes import once, set_log_record_factory
from ..watchdog import frames_of_thread

#: Seconds between looks at a thread's stack.
_RETRY_EVERY: Final = 0.005

#: Without the GIL, a thread doesn't stand still while we look.
_HAS_GIL: Final[bool] = getattr(sys, "_is_gil_enabled", lambda: True)()

_set_async_exception: Final = ctypes.pythonapi.PyThreadState_SetAsyncExc

_waiting: Final[dict[int, Interrupt]] = {}

uninterruptible(logging.Logger.handle)
uninterruptible(logging.Handler.handle)
uninterruptible(threading.Condition.__enter__)
uninterruptible(threading.Condition.__exit__)
uninterruptible(Popen.poll)
# An executor that other jobs use would lose track of a process.
uninterruptible(ProcessPoolExecutor.submit)
# Django would lose track of the transaction, and a handler that goes on would lose its writes.
uninterruptible(Atomic.__enter__)
uninterruptible(Atomic.__exit__)
uninterruptible(BaseDatabaseWrapper.connect)
interruptible(psycopg.Connection.connect)
interruptible(BaseDatabaseWrapper.run_and_clear_commit_hooks)


@dataclass(frozen=True, slots=True)
class Interrupt:
    """An exception for a thread. ``is_wanted`` is called, and the exception set, with ``lock``."""

    thread_id: int
    kind: type[BaseException]
    lock: threading.Lock
    is_wanted: Callable[[], bool]

    def send(self) -> None:
        """Wait until the exception is raised, or no longer wanted."""
        _hook_log_records()
        with self.lock:
            if self.is_wanted():
                _waiting[self.thread_id] = self
        while True:
            with self.lock:
                if _waiting.get(self.thread_id) is not self:
                    return
                if self._try():
                    _waiting.pop(self.thread_id, None)
                    return
            sleep(_RETRY_EVERY)

    @uninterruptible
    def raise_here(self) -> None:
        """Raise the exception in its own thread, unless it has been sent meanwhile."""
        with self.lock:
            if _waiting.pop(self.thread_id, None) and self.is_wanted():
                raise self.kind

    def _try(self) -> bool:
        target, kind = ctypes.c_ulong(self.thread_id), ctypes.py_object(self.kind)
        if not (frames := frames_of_thread(self.thread_id)):
            return True
        position = frames[0].f_lasti
        if not self.is_wanted():
            return True
        if not _is_safe(frames):
            return False
        # The thread may have run meanwhile. It can't between reading f_lasti and the call.
        if not _HAS_GIL or (
            frames_of_thread(self.thread_id) == frames and frames[0].f_lasti == position
        ):
            _set_async_exception(target, kind)
            return True
        return False


def deferred_raise(kind: type[BaseException]) -> Callable[[], object]:
    """Return a C function that raises ``kind`` in this thread's next bytecodes, if it is safe."""
    here = threading.get_ident()
    if not _is_safe(frames_of_thread(here)):
        return lambda: None
    return partial(_set_async_exception, ctypes.c_ulong(here), ctypes.py_object(kind))


def _is_safe(frames: list[FrameType]) -> bool:
    frame, marks = frames[0], (MAY_INTERRUPT.get(one.f_code) for one in frames)
    is_allowed = next((mark for mark in marks if mark is not None), True)
    # Python 3.14 can raise between a with statement's call of __enter__() and its block.
    is_entering = opname[frame.f_code.co_code[frame.f_lasti - 2]] == "LOAD_SPECIAL"
    return is_allowed and not is_entering and frame.f_globals is not vars(logging)


@once
def _hook_log_records() -> None:
    previous = logging.getLogRecordFactory()

    def create(*args: Any, **kwargs: Any) -> logging.LogRecord:
        due = _waiting.get(threading.get_ident())
        if due and _is_safe([frame for frame, _ in walk_stack(sys._getframe())]):
            due.raise_here()
        return previous(*args, **kwargs)

    set_log_record_factory(create)


def release_logging_locks() -> None:
    """Release those that this thread holds. An exception from a signal handler can leave them."""
    module: Any = logging
    handlers = [reference() for reference in module._handlerList.copy()]
    for lock in (module._lock, *(getattr(handler, "lock", None) for handler in handlers)):
        with suppress(AttributeError):
            while lock is not None and lock._is_owned():
                lock.release()
