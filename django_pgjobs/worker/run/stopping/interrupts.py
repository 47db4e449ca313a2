"""Raise an exception in another thread, at a point where that skips no cleanup.

``PyThreadState_SetAsyncExc`` delivers an exception at the thread's next bytecode, which may lie
between an ``acquire()`` and its ``try``. So the sender looks at the thread's stack, and waits
while it is in such code. See https://docs.python.org/3/c-api/threads.html

A loop may never be found at a safe point (safe_points.py). So the sender also sets a trap, with
which the thread raises the exception itself at the next one. Python 3.11 can't do that, so the
sender looks far more often. After some seconds, the thread gets the exception wherever it is.

A thread that logs in a loop is hardly ever found elsewhere, because it gives up the GIL when it
writes. It raises the exception itself, as it creates its next log record. Likewise, threads that
format values wait for each other in asgiref's ``Local``, and raise it as they next read one.
"""

from __future__ import annotations

import ctypes
import logging
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from subprocess import Popen
from time import sleep
from types import CodeType, FrameType
from typing import Any, Final

import psycopg
from asgiref.local import Local
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import Atomic

from ....definitions.attempts.timeouts import (
    MAY_INTERRUPT,
    interruptible,
    monotonic,
    uninterruptible,
)
from ...frames import Frame, frames_of_thread, own_frames
from ...process_changes import once, patch, set_log_record_factory
from .safe_points import ARRIVES_LATE, can_raise, can_receive, is_cleaning_up, is_in_call
from .traps import Trap

#: Seconds between looks at a thread's stack.
_RETRY_EVERY: Final = 0.005
_RETRY_LATE_EVERY: Final = 0.05

#: Seconds that an exception waits for cleanup code, which may be what hangs.
CLEANUP_WITHIN: Final = 1.0

#: Without a trap, it takes luck to find a busy thread between two cleanups. So wait longer.
_BUSY_FACTOR: Final = 5

#: Without the GIL, a thread doesn't stand still while we look.
_HAS_GIL: Final[bool] = getattr(sys, "_is_gil_enabled", lambda: True)()

_set_async_exception: Final = ctypes.pythonapi.PyThreadState_SetAsyncExc

#: Django keeps the active language and time zone in these. Each has one lock for all threads.
#: In newer versions of asgiref, ``Local()`` returns a private subclass, which has the methods.
_LOCAL: Final = type(Local())

_waiting: Final[dict[int, Interrupt]] = {}
_switching: Final = threading.Lock()

uninterruptible(logging.Logger.handle)
uninterruptible(logging.Handler.handle)
uninterruptible(threading.Condition.__enter__)
uninterruptible(threading.Condition.__exit__)
uninterruptible(Popen.poll)
uninterruptible(_LOCAL.__getattr__)
uninterruptible(_LOCAL.__setattr__)
uninterruptible(_LOCAL.__delattr__)
# An executor that other jobs use would lose track of a process.
uninterruptible(ProcessPoolExecutor.submit)
# Django would lose track of the transaction, and a handler that goes on would lose its writes.
uninterruptible(Atomic.__enter__)
uninterruptible(Atomic.__exit__)
uninterruptible(BaseDatabaseWrapper.connect)
interruptible(psycopg.Connection.connect)
interruptible(BaseDatabaseWrapper.run_and_clear_commit_hooks)


@dataclass(slots=True, eq=False)
class Interrupt:
    """An exception for a thread. The sender holds ``lock`` from ``is_wanted`` until it is set."""

    thread_id: int
    kind: type[BaseException]
    lock: threading.Lock
    is_wanted: Callable[[], bool]
    since: float = field(default_factory=monotonic)
    #: Whether the thread has raised the exception itself.
    is_raised: bool = field(default=False, init=False)
    _seen_at: set[tuple[CodeType, int]] = field(default_factory=set, init=False)
    # Decides whether the sender or the thread raises it. Without the GIL, the sender's exception
    # can arrive just as the thread takes this lock, which then stays held. So it isn't ``lock``.
    _turn: threading.Lock = field(default_factory=threading.Lock, init=False)

    def set_own_trap(self, frame: FrameType) -> Trap:
        """Have the calling thread raise the exception in ``frame`` or one of its callers.

        Pass the trap to ``send``, which takes over if it is never reached. Later, remove it
        in this thread.
        """
        trap = Trap(self.thread_id, self._spring)
        _waiting[self.thread_id] = self
        trap.set(own_frames(frame))
        return trap

    def send(self, trap: Trap | None = None) -> None:
        """Wait until the exception is raised, or no longer wanted."""
        _hook_log_records()
        _hook_locals()
        with self.lock, self._turn:
            if not self.is_raised and self.is_wanted():
                _waiting[self.thread_id] = self
        trap = trap or Trap(self.thread_id, self._spring)
        try:
            while True:
                with self.lock, self._turn:
                    if _waiting.get(self.thread_id) is not self:
                        return
                    if self._try(trap):
                        self._stop_waiting()
                        return
                # Without the GIL, each look stops all threads, and the trap does the work.
                if _is_late(self.since, _BUSY_FACTOR) or not _HAS_GIL:
                    sleep(_RETRY_LATE_EVERY)
                elif self._seen_at:
                    _sleep_briefly()
                else:
                    sleep(_RETRY_EVERY)
        finally:
            trap.remove()

    def _spring(self, frame: FrameType) -> None:
        if _waiting.get(self.thread_id) is self and may_raise_in(frame, self.since):
            self.raise_here()

    @uninterruptible
    def raise_here(self) -> None:
        """Raise the exception in its own thread, unless it has been sent meanwhile."""
        with self._turn:
            if self._stop_waiting() and self.is_wanted():
                self.is_raised = True
                raise self.kind

    def _stop_waiting(self) -> bool:
        """Return whether this was waiting. If its exception was lost, another may be instead."""
        is_waiting = _waiting.get(self.thread_id) is self
        if is_waiting:
            _waiting.pop(self.thread_id, None)
        return is_waiting

    def _try(self, trap: Trap) -> bool:
        target, kind = ctypes.c_ulong(self.thread_id), ctypes.py_object(self.kind)
        sender = ctypes.c_ulong(threading.get_ident())
        if not (frames := frames_of_thread(self.thread_id)):
            return True
        if not self.is_wanted():
            return True
        if not (_is_allowed(frames) and self._prepare(frames, trap)):
            return False
        position = frames[0].f_lasti
        # The thread may have run meanwhile. Between reading f_lasti and the call, the GIL keeps it
        # from that, or else the trap stops it in raise_here().
        if frames_of_thread(self.thread_id) == frames and frames[0].live.f_lasti == position:
            _set_async_exception(target, kind)
            if sys.version_info < (3, 12):
                # Until some thread receives an exception, each one that coverage.py or a debugger
                # traces spins at its next call. So receive one here, before calling any function.
                try:  # noqa: SIM105
                    _set_async_exception(sender, ctypes.py_object(InterruptedError))
                except InterruptedError:
                    pass
            return True
        return False

    def _prepare(self, frames: list[Frame], trap: Trap) -> bool:
        """Set the trap if it is needed. Return whether to send the exception from here."""
        # Without the GIL, the thread may have left a safe point when the exception arrives.
        if _HAS_GIL and can_receive(frames[0]) and not is_cleaning_up(frames[1:]):
            if ARRIVES_LATE:
                trap.set(frames[:1])
            return True
        if trap.set(frames):
            # A call that doesn't return would never reach the trap.
            return _is_late(self.since) and is_in_call(frames[0])
        self._seen_at.add((frames[0].f_code, frames[0].f_lasti))
        return _is_late(self.since, _BUSY_FACTOR if len(self._seen_at) > 1 else 1)


def may_raise_in(frame: FrameType, since: float) -> bool:
    """Return whether a trap may raise an exception that has been due from the time ``since``."""
    if not can_raise(frame, in_cleanup=_is_late(since)):
        return False
    frames = own_frames(frame)
    return _is_allowed(frames) and _spares_cleanup(frames[1:], since)


def _sleep_briefly(seconds: float = 0.0001) -> None:
    # A busy thread would keep the GIL for the whole switch interval, which is 5 ms by default.
    with _switching:
        interval = sys.getswitchinterval()
        sys.setswitchinterval(seconds)
        sleep(seconds)
        sys.setswitchinterval(interval)


def _is_late(since: float, factor: int = 1) -> bool:
    return monotonic() - since > CLEANUP_WITHIN * factor


def _spares_cleanup(frames: list[Frame], since: float) -> bool:
    return _is_late(since) or not is_cleaning_up(frames)


def _is_allowed(frames: list[Frame]) -> bool:
    marks = (MAY_INTERRUPT.get(one.f_code) for one in frames)
    is_allowed = next((mark for mark in marks if mark is not None), True)
    return is_allowed and frames[0].f_globals is not vars(logging)


def _raise_if_due() -> None:
    if due := _waiting.get(threading.get_ident()):
        frames = own_frames(sys._getframe())
        if _is_allowed(frames) and _spares_cleanup(frames, due.since):
            due.raise_here()


@once
def _hook_log_records() -> None:
    previous = logging.getLogRecordFactory()

    def create(*args: Any, **kwargs: Any) -> logging.LogRecord:
        _raise_if_due()
        return previous(*args, **kwargs)

    set_log_record_factory(create)


@once
def _hook_locals() -> None:
    previous = _LOCAL.__getattr__

    def read(local: Local, key: str) -> Any:
        _raise_if_due()
        return previous(local, key)

    patch(_LOCAL, "__getattr__", read)


def release_logging_locks() -> None:
    """Release those that this thread holds. An exception from a signal handler can leave them."""
    module: Any = logging
    handlers = [reference() for reference in module._handlerList.copy()]
    for lock in (module._lock, *(getattr(handler, "lock", None) for handler in handlers)):
        with suppress(AttributeError):
            while lock is not None and lock._is_owned():
                lock.release()
