"""Halt the code of an attempt after its grace period, whichever exceptions it catches.

The *grace period* is the time that a handler gets to end by itself after it was interrupted. To
*halt* code is to raise ``Halted`` in it again and again, until it has ended. Only the code of a
*fenced* attempt is halted: one that the worker has ended early (starters.py).

An attempt's code is its handler, and the calls that an async handler makes in other threads. Each
of them runs in a ``with Haltable(...)`` statement, which this module calls a *block*. A thread
that waits in C code is halted as soon as that code returns.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from inspect import iscoroutine
from itertools import dropwhile
from time import sleep
from types import FrameType
from typing import Any, Final, Self

from ....adapters.cpython import allow_tracing
from ....conf import get_settings
from ....handler.context import JobContext, running_job
from ....handler.steps.branches import call_wrapper
from ....handler.steps.enclosing import bind_to_step
from ....handler.timeouts import has_timed_out, monotonic, uninterruptible
from ...frames import Frame, frames_of_thread
from ...watchdog import VitalThread, run_in_thread
from .interrupts import Interrupt, may_raise_in
from .safe_points import can_raise
from .starters import Starter, current_branch
from .trace_hooks import TraceHook

#: Seconds between checks of what an attempt is still running.
_CHECK_EVERY: Final = 0.05

#: Seconds before the exception is sent again.
_REPEAT_AFTER: Final = 1.0

#: The ``Haltable`` blocks that have been entered in this process, and not yet left.
_entered_blocks: Final[set[Haltable]] = set()


class Halted(BaseException):
    """Raised in code that is still running after its attempt's grace period."""

    @uninterruptible
    def __init__(self, *args: object) -> None:
        super().__init__(*args)
        # Remember the thread, because __del__ may run in another one that has inspected the stack
        # and holds the last reference.
        self._thread_id = threading.get_ident()

    @uninterruptible
    def __del__(self) -> None:
        # The exception is being freed. If its block is still executing, the code has caught and
        # discarded it, so halt the block again. A bare except frees the exception as the clause
        # ends, so the new one is raised outside that try statement.
        for block in _entered_blocks.copy():
            was_halted_in_thread = block.halted_at and block.thread_id == self._thread_id
            if was_halted_in_thread and block.is_executing():
                block.halt_again()


class Haltable:
    """A context manager around an attempt's code. Create it in the task that starts that code."""

    def __init__(self, job: JobContext) -> None:
        self.job = job
        # Which of the handler's asyncio tasks starts the code, if any.
        self._branch = current_branch()
        self.thread_id = 0
        #: When the block was last halted, or 0 if it never was.
        self.halted_at = 0.0
        # The frame that runs the ``with`` statement.
        self._frame: FrameType | None = None
        # Done once the latest Halted has been raised, or is no longer needed.
        self._delivery: Future[None] | None = None
        # Once the code has discarded a Halted, this hook is called before each of its
        # instructions, to raise another one where that skips no cleanup (a *safe point*).
        self._trace_hook: TraceHook | None = None
        self._first_discarded_at = 0.0

    @property
    def starter(self) -> Starter:
        """Where the code was started."""
        return Starter(self.job.id, self.job._fence_token, self._branch, self.thread_id)

    @uninterruptible
    def __enter__(self) -> Self:
        allow_tracing()
        self.thread_id, self._frame = threading.get_ident(), sys._getframe(1)
        _entered_blocks.add(self)
        return self

    @uninterruptible
    def __exit__(self, *error: object) -> None:
        self._frame = None
        _entered_blocks.discard(self)
        if self._trace_hook:
            self._trace_hook.remove()

    def is_executing(self) -> bool:
        """Return whether its thread is in the block at this moment."""
        return any(frame.live is self._frame for frame in frames_of_thread(self.thread_id))

    def halt(self) -> None:
        """Raise Halted in the block. Safe in any thread."""
        self.halted_at = monotonic()
        # Let an interrupt in progress finish: a new one would wait for cleanup code all over
        # again.
        if self._delivery is None or self._delivery.done():
            interrupt = Interrupt(self.thread_id, Halted, threading.Lock(), self.is_executing)
            self._delivery = run_in_thread(interrupt.send, within=_CHECK_EVERY)

    def halt_again(self) -> None:
        """Raise Halted at the next safe point, after the block has discarded it."""
        if self._trace_hook is None:
            trace_hook = TraceHook(self.thread_id, self._raise_if_safe)
            self._trace_hook, self._first_discarded_at = trace_hook, monotonic()
        # Leave out the frames of this call, which would keep the exception alive.
        self._trace_hook.set(list(dropwhile(_is_in_this_module, frames_of_thread(self.thread_id))))
        # The block may have ended meanwhile, and then nothing else would remove the hook.
        if self not in _entered_blocks:
            self._trace_hook.remove()

    def _raise_if_safe(self, frame: FrameType) -> None:
        """The trace hook's callback: raise Halted if the frame is at a safe point."""
        # may_raise_in() lets a finally or except clause finish first, for a limited time.
        is_safe = can_raise(frame) and may_raise_in(frame, self._first_discarded_at)
        if is_safe and self._trace_hook and self.is_executing():
            # Watch no frames, until this exception is discarded too.
            self._trace_hook.set(())
            raise Halted


def _is_in_this_module(frame: Frame) -> bool:
    """Return whether a frame runs code of this module."""
    return frame.f_globals is globals()


class _HaltableCoroutine(Haltable):
    """A block around a coroutine. Awaiting this object awaits the coroutine.

    A coroutine that is waiting runs in no thread, so nothing can be raised in it there. To halt
    it, this cancels its task, and ``throw`` passes on Halted in place of the CancelledError.
    """

    def __init__(self, job: JobContext, coroutine: Any) -> None:
        super().__init__(job)
        self._task = asyncio.current_task()
        # Use a coroutine's attribute names, so that stacks.py can follow this object.
        self.cr_await = coroutine
        self.send = coroutine.send
        self.close = coroutine.close

    def __await__(self) -> Any:
        return self

    def __next__(self) -> Any:
        return self.send(None)

    def throw(self, *error: Any) -> Any:
        return self.cr_await.throw(Halted) if self.halted_at else self.cr_await.throw(*error)

    def is_executing(self) -> bool:
        return bool(self.cr_await.cr_running)

    def halt(self) -> None:
        super().halt()
        if self._task is not None:
            # The loop may be closed.
            with suppress(RuntimeError):
                self._task.get_loop().call_soon_threadsafe(self._cancel, self._task)

    def _cancel(self, task: asyncio.Task[Any]) -> None:
        if self in _entered_blocks:
            task.cancel()


async def await_haltable(job: JobContext, awaitable: Awaitable[Any]) -> Any:
    """Await an async handler, or one of its steps, so that it can be halted."""
    # Have the steps of a workflow awaited through this function too.
    call_wrapper.set(partial(await_haltable, job))
    if not iscoroutine(awaitable):
        return await awaitable
    with _HaltableCoroutine(job, awaitable) as block:
        return await block


def haltable(call: Callable[[], Any]) -> Callable[[], Any]:
    """Wrap a call that the running job, if there is one, passes to another thread."""
    job = running_job()
    return call if job is None else bind_to_step(partial(_call_in, Haltable(job), call))


def _call_in(block: Haltable, call: Callable[[], Any]) -> Any:
    with block:
        return call()


class HaltableExecutor(ThreadPoolExecutor):
    """An event loop's default executor, whose calls are halted with their attempt."""

    def submit(self, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Run ``function`` in a thread."""
        return super().submit(haltable(partial(function, *args, **kwargs)))


def halt(job: JobContext) -> None:
    """Raise Halted in the code of a fenced attempt. May take a moment.

    If that code is still running, a background thread repeats this until it has ended.
    """

    def repeat() -> None:
        while _halt_blocks(job):
            sleep(_CHECK_EVERY)

    if _halt_blocks(job):
        # The process may be out of threads, or exiting.
        with suppress(RuntimeError):
            VitalThread(repeat, name="pgjobs-halt").start()


async def halt_leftover_calls(job: JobContext) -> None:
    """After the grace period, halt the calls that an interrupted async handler has in threads.

    If the handler has timed out, this waits until the calls have ended or are halted, so that the
    retry doesn't run beside them. Otherwise it only schedules the halt.
    """
    grace = get_settings().timeout_grace.total_seconds()
    if has_timed_out(job):
        with suppress(asyncio.CancelledError):
            while _list_blocks(job):
                if has_timed_out(job, since=grace):
                    await asyncio.wrap_future(run_in_thread(halt, job))
                    return
                await asyncio.sleep(_CHECK_EVERY)
    if _list_blocks(job):
        asyncio.get_running_loop().call_later(grace, run_in_thread, halt, job)


def is_running(job: JobContext) -> bool:
    """Return whether this process is still running an attempt's handler, or one of its calls."""
    return bool(_list_blocks(job))


def _list_blocks(job: JobContext) -> list[Haltable]:
    # is_in() leaves out the blocks in asyncio tasks that other jobs use too.
    return [
        block for block in _entered_blocks.copy() if block.job is job and block.starter.is_in(job)
    ]


def _halt_blocks(job: JobContext) -> bool:
    """Halt the attempt's fenced blocks, except any that were halted a moment ago.

    Return whether the attempt still has any open blocks.
    """
    blocks = _list_blocks(job)
    for block in blocks:
        if block.starter.is_fenced(job) and monotonic() - block.halted_at > _REPEAT_AFTER:
            block.halt()
    return bool(blocks)
