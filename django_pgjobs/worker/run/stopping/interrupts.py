"""Have another thread raise an exception in the project's code, where that skips no cleanup.

For example, a handler times out in ``requests.get()``. The worker lets the request finish, and
raises JobTimeout in the handler's own code as soon as the call has returned.

Two threads take part. The *sender* creates an ``Interrupt`` and calls ``send``, which inspects the
*target* thread's stack at short intervals. The exception gets into the target in two ways:

- The target raises it itself, in a *trace hook*: a callback that Python runs before each
  instruction of the frames that the hook watches (trace_hooks.py).
- If the target is blocked in C code, where no hook runs, the sender raises it *from outside*,
  through CPython's API for asynchronous exceptions. It arrives as the C call returns.

The exception is raised at a *safe point*: an instruction at which it skips no ``with``,
``finally`` or ``except`` (safe_points.py). Code that is already in such a clause is *cleanup*, and
gets ``CLEANUP_WITHIN`` seconds to end.

A *library* is any code that isn't the project's own. It would mistake the exception for a failure
of its own, and might retry a request, reject valid input or keep a lock that other jobs need. So
libraries are *spared* at first: their call may finish, and the exception is raised at the next
safe point after it. It becomes *due* inside a library only in these cases:

- The library call runs for too long (library_calls.py), or sleeps before its next try.
- It waits for something that the worker is about to end, and would mistake that for a result.
- The exception is *forced*: it isn't a subclass of ``Exception``, so it is meant to end the code
  at any cost. Only a forced exception interrupts an import.

If the library then wraps or discards the exception, its caller gets a second one in place of the
library's result.

A list of ``frames`` is a thread's stack, with the innermost frame first, unless it says otherwise.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise
from time import sleep
from types import FrameType
from typing import Any, Final

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import Atomic

from ....adapters.cpython import raise_in_thread
from ....handler.timeouts import (
    MAY_INTERRUPT,
    interruptible,
    monotonic,
    uninterruptible,
)
from ....outcomes import ChosenOutcome
from ...frames import Frame, frames_of_thread, own_frames
from ...project_code import is_project_code
from ...watchdog import run_in_thread
from . import safe_points
from .library_calls import SAMPLE_EVERY, LibraryCall, is_import, is_in_futile_wait
from .trace_hooks import TraceHook, without_trace_hook

#: Seconds that an exception waits for cleanup code, which may be what hangs.
CLEANUP_WITHIN: Final = 1.0

#: These exceptions are control flow and not failures, so an interrupt doesn't replace them.
_CONTROL_FLOW: Final = (StopIteration, StopAsyncIteration, ChosenOutcome)

#: Each thread's pending interrupt, which it has yet to raise, by thread id.
_pending: Final[dict[int, Interrupt]] = {}

# An interrupt waits while a thread is in an uninterruptible function, or in one that this calls.

# Logging holds a lock that all threads need, while it may call the project's own log handler.
uninterruptible(logging.Logger.handle)
uninterruptible(logging.Handler.handle)
# An executor that other jobs use would lose track of a process.
uninterruptible(ProcessPoolExecutor.submit)
# Django would lose track of the transaction, and a handler that goes on would lose its writes.
uninterruptible(Atomic.__enter__)
uninterruptible(Atomic.__exit__)
uninterruptible(BaseDatabaseWrapper.connect)
# These two may be interrupted, although the functions above call them.
interruptible(psycopg.Connection.connect)
interruptible(BaseDatabaseWrapper.run_and_clear_commit_hooks)


@dataclass(eq=False)
class Interrupt:
    """An exception to raise in a thread.

    The sender runs ``send``, which repeats ``try_to_deliver``. The target runs the trace hook's
    callbacks, ``_on_instruction``, ``_on_return`` and ``_on_error``, which lead to ``raise_here``.

    Attributes:
        thread_id: The id of the target thread.
        kind: The class of the exception.
        lock: The sender holds this from its call of ``is_wanted`` until it has set the exception.
        is_wanted: Returns False once the exception should no longer be raised.
        since: When the exception became due, on the monotonic clock.
    """

    thread_id: int
    kind: type[BaseException]
    lock: threading.Lock
    is_wanted: Callable[[], bool]
    since: float = field(default_factory=monotonic)
    #: Called once the trace hook is set, and before the thread can raise the exception.
    on_hook_set: Callable[[], None] | None = None

    def __post_init__(self) -> None:
        #: Whether the thread has raised the exception itself.
        self.is_raised = False
        self.trace_hook = TraceHook(
            self.thread_id, self._on_instruction, self._on_error, self._on_return
        )
        self._is_forced = not issubclass(self.kind, Exception)
        #: When the exception became due in library code too. None while libraries are spared.
        self._due_in_libraries_since: float | None = None
        self._library_call = LibraryCall()
        self._previous_stack: list[Frame] = []
        self._second_interrupt: _SecondInterrupt | None = None
        # This lock makes sure that the sender and the thread don't both raise the exception.
        # Without the GIL, the sender's exception can arrive just as the thread takes this lock,
        # which then stays held.
        self._raise_lock = threading.Lock()

    def set_own_trace_hook(self, frame: FrameType) -> None:
        """Have the calling thread raise the exception in ``frame`` or one of its callers.

        Then call ``send``, in case the trace hook is never reached. Later, remove the hook in this
        thread.
        """
        _pending[self.thread_id] = self
        self._due_in_libraries_since = self.since
        self._set_trace_hook(own_frames(frame))

    def send(self) -> None:
        """Wait until the exception is raised, or no longer wanted."""
        with self.lock, self._raise_lock:
            if not self.is_raised and self.is_wanted():
                _pending[self.thread_id] = self
        self.wait()
        if self._second_interrupt:
            # Wait for the second interrupt in another thread, so that this call returns. Our
            # caller may have to end the thread's wait, as by killing a subprocess, before even the
            # first exception can arrive.
            run_in_thread(self._second_interrupt.wait)

    def wait(self) -> None:
        """Inspect the thread until the exception is raised or unwanted, then remove the hook."""
        try:
            while not self.try_to_deliver():
                sleep(SAMPLE_EVERY)
        finally:
            self._stop_pending()
            self.trace_hook.remove()

    @uninterruptible
    def try_to_deliver(self, *, spares_libraries: bool = True) -> bool:
        """Read the thread's stack once. Move the trace hook there, or send the exception.

        Return True when there is nothing left to do. With ``spares_libraries=False``, the
        exception becomes due in library code at once.
        """
        with self.lock, self._raise_lock:
            if _pending.get(self.thread_id) is not self:
                return True
            frames = frames_of_thread(self.thread_id)
            if not frames or not self.is_wanted():
                return True
            if not spares_libraries:
                self._due_in_libraries_since = self.since
            should_send = self._move_hook_and_decide(frames)
            if self.on_hook_set:
                self.on_hook_set()
                self.on_hook_set = None
            return should_send and self._raise_from_outside(frames)

    def _raise_from_outside(self, frames: list[Frame]) -> bool:
        """Send the exception if the thread is still at ``frames``. Return whether it was sent."""

        def is_due() -> bool:
            # The thread may have run since its stack was read. After this check, the GIL keeps it
            # from running. Without the GIL, the trace hook stops it in raise_here().
            is_same = frames_of_thread(self.thread_id) == frames
            return is_same and frames[0].live.f_lasti == frames[0].f_lasti

        # Set up the second interrupt beforehand, so that it can't miss the first exception.
        second = self._prepare_second(frames)
        if is_sent := raise_in_thread(self.thread_id, self.kind, is_due):
            self._hand_over_to(second)
        elif second:
            second.trace_hook.remove()
        return is_sent

    def _prepare_second(self, frames: list[Frame]) -> _SecondInterrupt | None:
        """Return a second interrupt, if the exception is about to be raised in a library.

        It watches the project's frames, in case the library discards the first exception.
        """
        if self._is_forced or is_project_code(frames[0]):
            return None
        second = _SecondInterrupt(self.thread_id, self.kind, self.lock, self.is_wanted, self.since)
        second.watch_frames(frames, in_libraries=False)
        return second

    def _hand_over_to(self, second: _SecondInterrupt | None) -> None:
        """Stop being the thread's pending interrupt, and put ``second``, if any, in its place."""
        self._second_interrupt = second
        if self._stop_pending() and second:
            _pending[self.thread_id] = second

    def _move_hook_and_decide(self, frames: list[Frame]) -> bool:
        """Set the trace hook. Return whether to send the exception from outside too."""
        # First, track how long the current call has been running. Stop sparing libraries if it has
        # used up its time, or if the exception is forced and the thread isn't moving.
        has_moved = frames != self._previous_stack
        self._previous_stack = frames
        interruptible_frames = _interruptible_frames(frames, in_imports=self._is_forced)
        stack = without_trace_hook(frames)
        if stack[0] in interruptible_frames:
            self._library_call.note(stack, has_moved=has_moved)
        if self._library_call.is_overdue() or (self._is_forced and not has_moved):
            self._make_due_in_libraries()

        # Next, find out whether the thread is blocked in a C call, where no trace hook runs. A
        # library isn't spared if it only sleeps, or waits for a query, subprocess or executor.
        innermost = frames[0]
        is_interruptible = innermost in interruptible_frames
        may_send = is_interruptible and _cleanup_permits_raising(frames, self.since)
        is_blocked = may_send and not has_moved and safe_points.is_in_call(innermost)
        if is_blocked and is_in_futile_wait(frames):
            self._due_in_libraries_since = self.since
        is_hook_set = self._set_trace_hook(frames)
        if not is_hook_set:
            # The thread can't be traced, as under a debugger. So don't wait for the library call
            # to return: nothing would stop the handler after it.
            return may_send

        # Finally, send from outside only to a blocked thread, and only if the exception is due in
        # its innermost frame and would skip no cleanup there.
        since = self._due_since(innermost)
        if since is None or not is_blocked or not _cleanup_permits_raising(frames, since):
            return False
        return safe_points.can_raise_from_outside(innermost, is_late=_is_cleanup_time_up(since))

    def _set_trace_hook(self, frames: list[Frame]) -> bool:
        """Watch the project's frames, and later those of libraries. Return whether that works."""
        is_due_in_libraries = self._due_in_libraries_since is not None
        # Watch libraries only after a while: watched code is slow, so a short loop in a library
        # would become a long one.
        has_taken_long = monotonic() - self.since > self._library_call.patience
        return self.watch_frames(frames, in_libraries=is_due_in_libraries or has_taken_long)

    def watch_frames(self, frames: list[Frame], *, in_libraries: bool) -> bool:
        """Set the trace hook on the frames that may be interrupted. Return whether that works."""
        may_interrupt_imports = self._is_forced and self._due_in_libraries_since is not None
        watched = _interruptible_frames(frames, in_imports=may_interrupt_imports)
        if not in_libraries:
            watched = list(filter(is_project_code, watched))
        # Also watch the return of each function that a watched frame has called.
        calls = [callee for callee, caller in pairwise(frames) if caller in watched]
        self._pause_during_call(frames)
        return self.trace_hook.set(watched, calls)

    def _pause_during_call(self, frames: list[Frame]) -> None:
        """Pause the hook while the thread is in a call: it then watches only the innermost frame.

        Watching a function slows it down in all threads, so a long wait would slow down other
        jobs.
        """
        # Don't pause while the thread is inside the trace hook. Python reports no events from
        # there, so nothing would end the pause.
        is_sender = self.thread_id != threading.get_ident()
        may_pause = is_sender and frames == without_trace_hook(frames)
        if may_pause and safe_points.is_in_call(frames[0]):
            self.trace_hook.pause_in(frames[0])
        else:
            self.trace_hook.resume()

    def _make_due_in_libraries(self) -> None:
        """Make the exception due in library code too."""
        # Unless it is due already, count from now, so that the library's cleanup gets its time.
        self._due_in_libraries_since = self._due_in_libraries_since or monotonic()

    def _due_since(self, frame: Frame | FrameType) -> float | None:
        """Return since when the exception is due in a frame, or None if the frame is spared."""
        return self.since if is_project_code(frame) else self._due_in_libraries_since

    def _on_instruction(self, frame: FrameType) -> None:
        """Called before each watched instruction: raise the exception if it is due and safe."""
        if self._due_since(frame) is None:
            if self._library_call.is_looping(frame):
                self._make_due_in_libraries()
            elif self._library_call.is_retrying(frame):
                # Stop sparing the library, but give it no new time for cleanup. A retry is often
                # made in an except block, where it would be mistaken for cleanup.
                self._due_in_libraries_since = self.since
        if self._due_since(frame) and safe_points.can_raise(frame):
            self.raise_here(frame)

    def _on_return(self, frame: FrameType) -> None:
        """Called as a call returns to a watched frame: raise instead, if that is safe."""
        if frame.f_back and safe_points.can_raise_for_return(frame, frame.f_back):
            self.raise_here(frame.f_back)

    def _on_error(self, frame: FrameType, error: BaseException) -> None:
        """Called when an error reaches a watched frame: raise the exception in its place."""
        if isinstance(error, Exception) and not isinstance(error, _CONTROL_FLOW):
            self.raise_here(frame, cause=error)

    @uninterruptible
    def raise_here(self, frame: FrameType, cause: Exception | None = None) -> None:
        """Raise the exception in its own thread, if it is due in that frame and wasn't sent."""
        is_pending = _pending.get(self.thread_id) is self
        if is_pending and (since := self._due_since(frame)) and may_raise_in(frame, since):
            with self._raise_lock:
                if not (_pending.get(self.thread_id) is self and self.is_wanted()):
                    self._stop_pending()
                    return
                self.is_raised = True
                self._hand_over_to(self._prepare_second(own_frames(frame)))
                if cause is None:
                    raise self.kind
                raise self.kind from cause

    def _stop_pending(self) -> bool:
        """Stop being the thread's pending interrupt, and return whether this was it.

        If a library has discarded this exception, another interrupt may have taken its place.
        """
        # Drop all references to frames, which would keep the handler's variables alive.
        self._previous_stack = []
        self._library_call = LibraryCall()
        self.trace_hook.frames = self.trace_hook.calls = frozenset()
        is_pending = _pending.get(self.thread_id) is self
        if is_pending:
            _pending.pop(self.thread_id, None)
        return is_pending


class _SecondInterrupt(Interrupt):
    """The fallback for an exception that was raised in a library, which may discard it.

    It is raised in the project's code, and only if the library returns, or fails with an error of
    its own. Its trace hook stays where it is, so that neither the library's cleanup nor its
    callbacks are interrupted again.
    """

    def try_to_deliver(self, *, spares_libraries: bool = True) -> bool:
        """Leave the trace hook where it is. Return True when there is nothing left to do."""
        is_pending = _pending.get(self.thread_id) is self and bool(self.trace_hook.frames)
        return not (is_pending and self.is_wanted())

    def _on_error(self, frame: FrameType, error: BaseException) -> None:
        # If the first exception has reached the project's code, this one isn't needed.
        if isinstance(error, self.kind):
            self._stop_pending()
        else:
            super()._on_error(frame, error)


def stop_sparing_libraries(thread_id: int) -> None:
    """Have a thread raise its pending exception, if any, without finishing its library call."""
    if interrupt := _pending.get(thread_id):
        interrupt.try_to_deliver(spares_libraries=False)


def may_raise_in(frame: FrameType, since: float) -> bool:
    """Return whether a safe point may raise an exception that was due at the time ``since``."""
    if safe_points.is_in_finally_or_except(frame) and not _is_cleanup_time_up(since):
        return False
    frames = own_frames(frame)
    is_interruptible = frames[0] in _interruptible_frames(frames, in_imports=True)
    callers = frames[1:]
    return is_interruptible and _cleanup_permits_raising(callers, since)


def _interruptible_frames(frames: list[Frame], *, in_imports: bool) -> list[Frame]:
    """Return those frames of a stack that may be interrupted, outermost first.

    A frame inherits the answer from its caller, unless its function is marked as ``interruptible``
    or ``uninterruptible``. Without ``in_imports``, everything that an import runs is left out. The
    import system's own frames always are: an exception there can leave a module's lock held.
    """
    allowed_frames = []
    is_allowed = True
    for frame in reversed(frames):
        if is_import(frame) and not in_imports:
            break
        is_allowed = MAY_INTERRUPT.get(frame.f_code, is_allowed)
        if is_allowed and not is_import(frame):
            allowed_frames.append(frame)
    return allowed_frames


def _is_cleanup_time_up(since: float) -> bool:
    """Return whether cleanup code has used up its time, for an exception due at ``since``."""
    return monotonic() - since > CLEANUP_WITHIN


def _cleanup_permits_raising(frames: list[Frame], since: float) -> bool:
    """Return whether raising now is fine for cleanup code: none is running, or its time is up."""
    return _is_cleanup_time_up(since) or not safe_points.is_cleaning_up(frames)


def release_logging_locks() -> None:
    """Release the logging locks that this thread holds.

    An exception from a signal handler can leave them locked.
    """
    # The type stubs lack logging's private attributes.
    module: Any = logging
    handlers = [reference() for reference in module._handlerList.copy()]
    for lock in (module._lock, *(getattr(handler, "lock", None) for handler in handlers)):
        with suppress(AttributeError):
            while lock is not None and lock._is_owned():
                lock.release()
