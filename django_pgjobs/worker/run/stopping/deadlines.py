"""Timeouts for sync handlers: a timer thread raises JobTimeout in the handler's thread.

A ``Deadline`` limits one handler call. It schedules ``Alarm`` callbacks on the ``DeadlineWatch``,
which is the timer thread. A ``SlotTimer`` reuses one deadline for one attempt after another.

The exception is raised in the project's code rather than in a library (interrupts.py). The handler
then has a *grace period* in which to end. If it is still running after that, it is *overdue*:
pools/stuck_handlers.py abandons it, and keeps raising an exception in it (halts.py).

A library may discard the timeout, if it had called the project's code or was itself interrupted.
Python also discards it after a destructor or a garbage collector callback, which
``sys.unraisablehook`` reveals. A timeout that was discarded in either way is raised again. A
timeout that the project's code catches is not.

Known limit on Python 3.11: a thread that fails to start leaves its state registered under the id
of the thread that tried to start it, and receives that thread's exceptions. A handler in that
thread never gets its timeout.
"""

from __future__ import annotations

import math
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from datetime import timedelta
from operator import itemgetter
from queue import Empty, SimpleQueue
from types import FrameType
from typing import Final, Protocol, Self

from ....adapters.cpython import allow_tracing
from ....definitions.definition import JobDefinition
from ....exceptions import JobTimeout
from ....handler.timeouts import (
    NO_EXTENSION,
    TimeoutExtension,
    monotonic,
    uninterruptible,
)
from ...attempts import Attempt
from ...process_changes import once, patch
from ...project_code import is_our_code, is_project_code
from ...watchdog import StallDetector, VitalThread, run_in_thread
from ..executors import cancel_queued_calls_if_timed_out
from .interrupts import Interrupt
from .programs import kill_programs, killing_all_programs_if_any_awaited
from .trace_hooks import TraceHook

#: Seconds that the timer thread sleeps at most, so that a later deadline need not wake it.
_LONGEST_SLEEP: Final = 1.0
#: Seconds before a discarded timeout is raised again, so that a destructor or callback can finish.
_RAISE_AGAIN_AFTER: Final = 0.02

#: The deadline that last raised JobTimeout in each thread, by thread id.
_expired_deadlines: Final[dict[int, Deadline]] = {}


class Deadline:
    """A context manager that limits how long its block may run.

    JobTimeout is raised inside the block or not at all, never after it.

    Args:
        seconds: The time limit, or None for no limit.
        is_wanted: Returns False if the block has noticed the timeout by itself.
        around: Takes the id of the block's thread, and returns a context manager. The timeout is
            sent inside it, so that it can wake a thread that is blocked.
        follow_ups: Pairs of seconds and a callback, which the timer thread calls that long after
            the limit. With these, the timer outlasts the block, until ``stop`` is called.
    """

    def __init__(
        self,
        watch: DeadlineWatch,
        seconds: float | None,
        *,
        is_wanted: Callable[[], bool] = lambda: True,
        around: Callable[[int], AbstractContextManager[object]] = nullcontext,
        follow_ups: Sequence[tuple[float, Callable[[], object]]] = (),
    ) -> None:
        self._watch = watch
        self.seconds = seconds
        self._is_wanted = is_wanted
        self._around = around
        self._lock = threading.Lock()
        self._thread_id: int | None = None
        self._timeout_extension = NO_EXTENSION
        self._follow_ups = follow_ups
        # Times on the monotonic clock, or infinity for none:
        # - _limit_at: when the time is up, unless progress has extended it.
        # - _alarm_at: when the timer thread next looks at this deadline. That may be earlier.
        # - _expired_at: when JobTimeout became due.
        self._limit_at = self._alarm_at = self._expired_at = math.inf
        self._alarm = Alarm(self._on_alarm)
        self._follow_up_alarms: list[Alarm] = []
        self._trace_hooks: list[TraceHook] = []
        self.has_expired = False

    def start(self, seconds: float, timeout_extension: TimeoutExtension) -> None:
        """Start the timer, with a limit that progress extends. Entering the block restarts it."""
        with self._lock:
            self.seconds, self._timeout_extension = seconds, timeout_extension
            self._limit_at = monotonic() + seconds
            self._schedule(self._limit_at)

    def stop(self) -> bool:
        """Stop the timer. Return whether it may be started again.

        A timer that has expired can't be reused, because its interrupt or one of its callbacks may
        still be on its way.
        """
        with self._lock:
            self._limit_at, self._thread_id = math.inf, None
            if not self._follow_up_alarms:
                return True
            for alarm in (self._alarm, *self._follow_up_alarms):
                self._watch.drop(alarm)
            return False

    @uninterruptible
    def __enter__(self) -> Self:
        allow_tracing()
        with self._lock:
            self._thread_id = threading.get_ident()
            if self.seconds is not None:
                self._limit_at = monotonic() + self.seconds
                self._schedule(self._limit_at)
        return self

    @uninterruptible
    def __exit__(self, *error: object) -> None:
        with self._lock:
            self._thread_id = None
        if self.has_expired:
            _expired_deadlines.pop(threading.get_ident(), None)
            while self._trace_hooks:
                self._trace_hooks.pop().remove()
        if not self._follow_ups:
            self._watch.drop(self._alarm)

    def _schedule(self, at: float) -> None:
        """Make sure that the alarm rings no later than ``at``."""
        # Leave an earlier alarm in place: it reschedules itself when it rings. That way, most
        # starts needn't touch the watch.
        if at < self._alarm_at:
            self._alarm_at = at
            self._watch.add(at, self._alarm)

    def _on_alarm(self) -> None:
        """Handle the alarm: reschedule it if time is left, and otherwise expire the deadline."""
        with self._lock:
            self._alarm_at = math.inf
            if (at := self._limit_at + self._timeout_extension.seconds) > monotonic():
                self._schedule(at)
                return
            self._limit_at = math.inf
            for delay, callback in self._follow_ups:
                self._follow_up_alarms.append(alarm := Alarm(callback))
                self._watch.add(at + delay, alarm)
        self.expire()

    def expire(self) -> None:
        """Raise JobTimeout if the block is still running."""
        with self._lock:
            if (thread_id := self._thread_id) is None:
                return
            self.has_expired, self._expired_at = True, monotonic()
            _expired_deadlines[thread_id] = self
        run_in_thread(self._send, self._build_interrupt(thread_id))

    def raise_again(self, frame: FrameType) -> None:
        """Raise JobTimeout again, after ``frame`` or a callback in this thread discarded it."""
        interrupt = self._build_interrupt(threading.get_ident())
        # Set the trace hook, which raises the exception at this thread's next safe instruction,
        # right away. If this waited for the alarm below, the handler would meanwhile go on as if a
        # killed program had finished, or an interrupted condition were false.
        self._trace_hooks.append(interrupt.trace_hook)
        interrupt.set_own_trace_hook(frame)
        alarm = Alarm(lambda: run_in_thread(self._send, interrupt))
        self._watch.add(monotonic() + _RAISE_AGAIN_AFTER, alarm)

    def _build_interrupt(self, thread_id: int) -> Interrupt:
        def is_wanted() -> bool:
            return self._thread_id is not None and self._is_wanted()

        return Interrupt(thread_id, JobTimeout, self._lock, is_wanted, since=self._expired_at)

    def _send(self, interrupt: Interrupt) -> None:
        """Deliver the timeout inside the ``around`` context, which is skipped if it's too late."""
        is_over = interrupt.is_raised or self._thread_id is None
        with nullcontext() if is_over else self._around(interrupt.thread_id):
            interrupt.send()


@dataclass(slots=True, eq=False)
class Alarm:
    """Calls a function in the timer thread when it expires. It must not block or raise."""

    callback: Callable[[], object]

    def expire(self) -> None:
        """Call the function."""
        self.callback()


class Expirable(Protocol):
    """Something that a DeadlineWatch can schedule."""

    def expire(self) -> None:
        """Called when the time is up."""


class DeadlineWatch:
    """A timer thread that expires deadlines. It starts when the first one is added.

    Adding and dropping a deadline are single dictionary operations without a lock. The thread
    looks through all deadlines, which are about one for each slot.
    """

    def __init__(self) -> None:
        self._pending: dict[Expirable, float] = {}
        # When the thread will wake by itself. Infinite while it is awake, or hasn't started.
        self._wakes_at = math.inf
        self._wake_ups: SimpleQueue[None] = SimpleQueue()
        self._progress_count = 1
        self._is_stopped = False
        self._starting = threading.Lock()
        self._thread = VitalThread(self._run, name="pgjobs-deadlines")

    def stall_detector(self, limit: timedelta) -> StallDetector:
        """Return a detector of a deadline that stays due for longer than ``limit``."""
        return StallDetector(self._thread, self._progress, limit)

    def _progress(self) -> int | None:
        """Return a counter that grows while the thread works, or None if it needn't be working."""
        is_asleep = monotonic() < self._wakes_at < math.inf
        return self._progress_count if self._thread.is_alive() and not is_asleep else None

    def add(self, at: float, deadline: Expirable) -> None:
        """Expire ``deadline`` at the monotonic time ``at``, which replaces any that it had."""
        self._pending[deadline] = at
        if at < self._wakes_at:
            self._wake_ups.put(None)
        if self._thread.ident is None:
            with self._starting:
                if self._thread.ident is None:
                    _catch_discarded_timeouts()
                    self._thread.start()

    def drop(self, deadline: Expirable) -> None:
        """Cancel a deadline that is no longer needed."""
        self._pending.pop(deadline, None)
        if isinstance(deadline, Alarm):
            # The thread may be holding a copy, which must not run or keep the job in memory.
            deadline.callback = lambda: None

    def stop(self) -> None:
        """Stop the thread. Pending deadlines never expire."""
        self._is_stopped = True
        self._wake_ups.put(None)

    def _run(self) -> None:
        while not self._is_stopped:
            # With an infinite time, add() queues a wake-up for every new deadline. So none is
            # missed while this round computes when to wake next.
            self._wakes_at = math.inf
            self._expire_due()
            self._wakes_at = min([monotonic() + _LONGEST_SLEEP, *self._pending.copy().values()])
            self._progress_count += 1
            with suppress(Empty):
                self._wake_ups.get(timeout=max(self._wakes_at - monotonic(), 0))
                while True:
                    self._wake_ups.get_nowait()

    def _expire_due(self) -> None:
        for deadline, at in sorted(self._pending.copy().items(), key=itemgetter(1)):
            if at > monotonic():
                return
            if self._pending.get(deadline) == at:
                self._pending.pop(deadline, None)
                deadline.expire()
                self._progress_count += 1


def explain_timeout(error: BaseException, job: JobDefinition | None) -> None:
    """If a job has timed out under ``DEFAULT_TIMEOUT``, say so in the JobTimeout's message."""
    if type(error) is JobTimeout and job and not job.timeout and (limit := job.effective_timeout):
        advice = " Reporting progress also starts it over." if job.progress_extends_timeout else ""
        message = (
            f"{error} The limit of {limit.total_seconds():g} s is PGJOBS['DEFAULT_TIMEOUT']. If "
            f"the job needs longer, declare its own timeout, or timeout=False.{advice}"
        )
        error.args = (message,)


@once
def _catch_discarded_timeouts() -> None:
    """Install a ``sys.unraisablehook`` that raises timeouts again, and passes on other errors."""
    previous = sys.unraisablehook

    def hook(unraisable: sys.UnraisableHookArgs) -> None:
        deadline = _expired_deadlines.get(threading.get_ident())
        if deadline is not None and issubclass(unraisable.exc_type, JobTimeout):
            deadline.raise_again(sys._getframe(1))
        else:
            previous(unraisable)

    patch(sys, "unraisablehook", hook)


@uninterruptible
def _raise_again_if_swallowed(error: JobTimeout) -> None:
    """The ``__del__`` of JobTimeout: if a library has discarded the exception, raise it again.

    A traceback starts at the frame that caught the exception last. If the exception is freed in
    that same frame, then that frame has discarded it.
    """
    deadline = _expired_deadlines.get(threading.get_ident())
    if deadline is None or error.__traceback__ is None:
        return
    frame = sys._getframe(1)
    is_library = not (is_project_code(frame) or is_our_code(frame))
    if is_library and frame is error.__traceback__.tb_frame:
        deadline.raise_again(frame)


JobTimeout.__del__ = _raise_again_if_swallowed  # type: ignore[attr-defined]


class SlotTimer:
    """Times one attempt after another, including their signal receivers, which may hang too.

    The attempts of a slot share this timer, so that a timeout costs little until it fires.

    Args:
        grace: Seconds between the timeout and the call of ``on_overdue``.
    """

    _attempt: Attempt

    def __init__(
        self, watch: DeadlineWatch, grace: float, on_overdue: Callable[[Attempt], None]
    ) -> None:
        self._deadline = Deadline(
            watch,
            None,
            is_wanted=lambda: not self._attempt.handler_context._is_cut_short,
            around=lambda thread_id: killing_all_programs_if_any_awaited(
                self._attempt.handler_context
            ),
            follow_ups=(
                # Halfway through the grace period, kill the attempt's subprocesses and cancel its
                # queued executor calls. That frees a handler that is only waiting for them.
                (grace / 2, lambda: run_in_thread(kill_programs, self._attempt.handler_context)),
                (
                    grace / 2,
                    lambda: run_in_thread(
                        cancel_queued_calls_if_timed_out, self._attempt.handler_context
                    ),
                ),
                (grace, lambda: run_in_thread(on_overdue, self._attempt)),
            ),
        )

    def start(self, attempt: Attempt, seconds: float) -> Deadline:
        """Start timing an attempt. Return the deadline in which to call its handler."""
        self._attempt = attempt
        self._deadline.start(seconds, attempt.context._timeout_extension)
        return self._deadline

    def stop(self) -> bool:
        """Stop timing the attempt. Return whether the timer can serve another one."""
        if is_reusable := self._deadline.stop():
            del self._attempt
        return is_reusable
