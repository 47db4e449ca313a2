"""The journal: decides whether a step may run, so that a replay takes the path of the first run.

A handler always runs from the top. A step that is in the journal returns its stored result, and
any other step runs and is added. An exception that a step or a wait raises is one of two kinds:

- A *failure* of the step's function is recorded as soon as the handler goes past it, and every
  replay raises it again. If it ends the handler instead, the step runs again.
- Any other one, such as a suspension or a StepError, *halts* the attempt. A replay would not raise
  it, so the handler can't go past it: its next step, or its return, raises it again.
  A suspension also replaces any error that follows it.

A step that the attempt has reached but not finished is stored without an outcome, so that
unreached.py can tell if a replay misses it.
"""

from __future__ import annotations

import itertools
import sys
import time
from asyncio import CancelledError
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Final, NoReturn, TypeVar

from asgiref.sync import sync_to_async
from django.db import Error

from ...exceptions import JobTimeout, LeaseLost, StepError
from ...outcomes import Cancel, Retry, Snooze, Suspended, suspension_in
from ...store.step_marks import mark_fatal, mark_replayed
from ...store.steps import Step
from ..attempts.errors import chain_of
from ..attempts.output import Section
from ..attempts.timeouts import has_timed_out
from ..gates.exhaustion import exhaustion_in
from . import branches
from .branches import Branches, Deferred
from .failures import rebuild_with_stand_in
from .records import Records, enclosing_step
from .values import FAILED, name_problem
from .withdrawals import is_withdrawn

if TYPE_CHECKING:
    from ..attempts.context import JobContext

T = TypeVar("T")

#: Every attempt reads all steps, so their number and their total size are limited.
MAX_STEPS: Final = 1_000
MAX_BYTES: Final = 64 * 1024 * 1024

#: A step begins only if the job's timeout leaves this multiple of the longest step so far.
_TIME_MARGIN: Final = 1.5

#: These halt the attempt even if the handler tries the same step again.
_PERMANENT: Final = (StepError, Suspended)

_may_defer: Final = ContextVar("pgjobs_may_defer", default=False)


@dataclass(slots=True)
class _Failure:
    step: Step
    error: BaseException
    # Retrying the job is pointless: the step has used its own attempts, or the error is recorded.
    is_final: bool
    has_reached_handler: bool = False


class Journal(Records):
    """The steps of one attempt.

    Attributes:
        reached: The names of the steps and waits that the handler has called.

    Args:
        last_step: suspend the attempt as soon as this step is recorded. Tests simulate a crash so.
    """

    def __init__(self, context: JobContext, last_step: str | None = None) -> None:
        super().__init__(context)
        self._last_step = last_step
        self.has_reached_last_step = False
        self.reached: set[str] = set()
        self._used: set[str] = set()
        # The steps whose functions were due, whether or not they were called.
        self._due: dict[str, Step] = {}
        self._longest = timedelta(0)
        self._failures: dict[str, _Failure] = {}
        # The exception that halts the attempt, and the name of the step that raised it.
        self._halt: tuple[BaseException, str] | None = None
        self._has_paused_step = False
        # The stored steps that the handler has yet to get, in the order in which they finished.
        self._past: dict[str, int] = {}
        self._sequence = itertools.count()

    def call(self, name: str, function: Callable[[], T]) -> T:
        """Run a step or a wait for the handler."""
        with self._watching(name):
            return function()

    async def acall(self, name: str, function: Callable[[], Awaitable[T]]) -> T:
        """Async version of ``call``."""
        self._branches = self._branches or Branches(self.is_late)
        rank = partial(self._rank, name)
        with self._watching(name):
            try:
                with suppress(Deferred):
                    return await self._branches.run(partial(_deferrable, function), rank)
                return await self._branches.run(function, rank)
            except Exception as error:
                # The handler must not react to a failure while a sibling has tries left.
                is_new = any(one.step.result is None for one in self._failures_with(error))
                if is_new and self._has_paused_step and self._suspension:
                    raise self._suspension from None
                raise

    def suspend(self, name: str, delay: timedelta) -> NoReturn:
        """End the attempt, to continue after ``delay`` at the latest."""
        self._has_paused_step |= name in self._running
        super().suspend(name, delay)

    def enter(self, name: str, kind: str, awaited_id: int | None = None) -> Step:
        """Return the stored step with this name or a new one, or raise its recorded failure."""
        self._check_call(name)
        if not self._is_current:
            self.persist(self._load)
            done = (one for one in self._steps.values() if one.result and not one.stopped_early)
            past = (one for one in done if one.name not in self._used)
            self._past = {one.name: index for index, one in enumerate(past)}
        self._record_failures(self._unrecorded())
        step = self._find(self._stored_name(name), kind, awaited_id)
        if step.stopped_early:
            step = replace(step, result=None, error=None)
        if step.result is None:
            self._check_may_begin(step)
        self._used.add(step.name)
        stored = self.decrypt(step.name, step.error or "{}")
        if step.result == FAILED or stored.get("is_held"):
            error, stand_in = rebuild_with_stand_in(stored)
            if stand_in != step.replayed_as:
                self.mark(mark_replayed, step.name, stand_in)
            self.fail(step, error, is_final=stored.get("is_final", True))
        return replace(step, error=None, time_left=None) if kind == "step" else step

    def start(self, step: Step, *, runs_once: bool) -> Step:
        """Prepare to call a step's function. An ordinary step needs no statement."""
        if runs_once and step.is_started:
            self.context._step_error = StepError(
                f"Step {step.name!r} of job {self.job_id} has already been started. It has "
                "max_attempts=1, so it will not run again. Check what it has done before you "
                "retry the job, which runs the step again."
            )
            # Unlike the error, a suspension passes the handler's except clauses.
            self._has_paused_step = True
            self.suspend(step.name, timedelta(0))
        if runs_once or step.is_started or step.stopped_early or step.is_unreached:
            return self.open(replace(step, is_started=runs_once))
        return step

    def forget_start(self, step: Step, error: BaseException | None) -> Step:
        """Let a step that runs at most once start again, if ``error`` is a snooze."""
        if step.is_started and error and isinstance(exhaustion_in(error) or error, Snooze):
            return self.open(replace(step, is_started=False))
        return step

    @contextmanager
    def running(self, step: Step) -> Iterator[None]:
        """Mark the block that calls a step's function and records it."""
        token, started = enclosing_step.set(step.name), time.perf_counter()
        self._running[step.name] = step.position
        try:
            yield
        finally:
            self._running.pop(step.name, None)
            self._longest = max(self._longest, timedelta(seconds=time.perf_counter() - started))
            enclosing_step.reset(token)

    def fail(self, step: Step, error: BaseException, *, is_final: bool) -> NoReturn:
        """Raise the failure of a step, which the handler may go past."""
        self._failures[step.name] = _Failure(step, error, is_final)
        raise error

    def last_failure(self) -> BaseException | None:
        """Return the latest failure that the handler has got, and has not gone past."""
        return next((one.error for one in reversed(self._unrecorded())), None)

    def is_late(self) -> bool:
        """Return whether the job has timed out."""
        return has_timed_out(self.context)

    def check_time(self) -> None:
        """Raise JobTimeout if the job has timed out, unless it keeps its partial work."""
        if self.is_late() and not self.context._keeps_partial_work:
            raise JobTimeout

    def settle(self, error: BaseException | None) -> None:
        """Store the remaining failures, after the handler has returned or raised ``error``."""
        self._settle(error, self._suspension_before(error))

    def _suspension_before(self, error: BaseException | None) -> Suspended | None:
        """Return the suspension that may have caused ``error``, as a result of gather() can."""
        if not isinstance(error, Exception | BaseExceptionGroup) or isinstance(error, StepError):
            return None
        # A step's failure is released before the waits of other branches, so it came first.
        causes = set(map(id, chain_of(error)))
        is_failure = any(id(one.error) in causes for one in self._unrecorded())
        is_failure |= any(map(self._failures_with, (error, error.__cause__)))
        if self._halt is None or self.is_late() or (is_failure and not self._has_paused_step):
            return None
        return suspension_in(self._halt[0])

    def _settle(self, error: BaseException | None, suspension: BaseException | None) -> None:
        error, failures = suspension or suspension_in(error) or error, self._unrecorded()
        if self._suspension and isinstance(error, Suspended | None):
            self._hold_failures()
        causes = set() if error is None else set(map(id, chain_of(error)))
        is_interrupted = self.is_late() or not isinstance(error, Exception | Suspended | None)
        if self._halt and not isinstance(self._halt[0], Suspended):
            # gather() may have raised this instead of the failures.
            is_interrupted = True
        if is_interrupted or any(id(one.error) in causes for one in failures):
            self._show_failures(failures, error)
        else:
            self._record_failures(failures)
            self._replay_early()
        raised = error.exceptions if isinstance(error, BaseExceptionGroup) else (error,)
        final = set(map(id, raised))
        if error is not None and not (is_interrupted or isinstance(error, Retry)):
            # The handler may have wrapped a failure in an error of its own.
            final |= {id(error.__cause__)} | causes & {id(one.error) for one in failures}
        if any(one.is_final and id(one.error) in final for one in self._failures.values()):
            self.context._final_error = error
        self._store_ending(error, causes)
        if replacement := self.context._step_error or suspension:
            raise replacement
        if error is None:
            self.check_not_suspended()

    async def asettle(self, error: BaseException | None) -> None:
        """Like ``settle``, after waiting for the steps that have begun."""
        suspension = self._suspension_before(error)
        if self._branches is not None:
            await self._branches.close()
        if self._failures or self._postponed(error):
            await sync_to_async(self._settle)(error, suspension)
        else:
            self._settle(error, suspension)

    def abort(self) -> None:
        """Cancel the running async steps. Call this in their event loop."""
        if self._branches is not None:
            self._branches.abort()

    def check_not_suspended(self) -> None:
        """Raise if the handler goes on although the attempt was halted."""
        if self._halt is None:
            return
        error, name = self._halt
        # A step in a finally block, or in another branch, runs when the job is resumed.
        if not isinstance(error, Suspended) or self._branches or suspension_in(sys.exception()):
            raise error
        raise StepError(
            f"Job {self.job_id} was suspended at {name!r}, but its handler went on. Don't catch "
            "BaseException or use a bare except around a wait without raising the exception again."
        )

    @contextmanager
    def _watching(self, name: str) -> Iterator[None]:
        """Note the exception that a step or a wait passes to the handler."""
        if isinstance(name, str):
            self.reached.add(self._stored_name(name))
        try:
            yield
        except (Exception, Suspended) as error:
            failures = self._failures_with(error)
            for one in failures:
                one.has_reached_handler = True
                self._past.pop(one.step.name, None)
                self._passed = Section(one.step.position)
                self.failed_positions.add(one.step.position)
            # A timeout is final by itself.
            if not (failures or self._halt or isinstance(error, JobTimeout)):
                self._halt = error, name
            if isinstance(error, Suspended):
                # What a finally block writes now, it writes again when the job really ends.
                self._passed = None
            raise
        self._past.pop(stored := self._stored_name(name), None)
        # A step that middleware has repeated keeps its first name.
        if step := self._steps.get(stored) or self._steps.get(name):
            self._passed = Section(step.position)

    def _failures_with(self, error: object) -> list[_Failure]:
        return [one for one in list(self._failures.values()) if one.error is error]

    def _rank(self, name: str, error: object) -> branches.Rank:
        if error is None:
            if (index := self._past.get(self._stored_name(name))) is not None:
                return branches.OLD_RESULT, index, 0
            return branches.NEW_RESULT, next(self._sequence), 0
        for one in self._failures_with(error):
            return (
                branches.OLD_FAILURE if one.step.result else branches.NEW_ERROR,
                0,
                one.step.position,
            )
        if isinstance(error, Deferred):
            return branches.NEW_WORK, 0, 0
        return branches.SUSPENSION if isinstance(error, Suspended) else branches.NEW_ERROR, 0, 0

    def _unrecorded(self) -> list[_Failure]:
        failures = list(self._failures.values())
        return [one for one in failures if one.has_reached_handler and one.step.result is None]

    def _postponed(self, error: BaseException | None) -> list[Step]:
        """Return the steps that the attempt leaves for the next one, and has not stored."""
        # A job that has recorded nothing starts over, and its arguments can still be replaced.
        if not self._steps or (error is None and self._halt is None):
            return []
        # The thread for queries may be stuck in a step that was cut short.
        if self._branches and (self.is_late() or isinstance(error, CancelledError)):
            return []
        return [step for name, step in self._due.items() if name not in self._steps]

    def _store_ending(self, error: BaseException | None, causes: set[int]) -> None:
        """Store the postponed steps, and mark the recorded failures that have led to ``error``."""
        with suppress(Error, LeaseLost):
            for step in self._postponed(error):
                self.open(step)
        recorded = (one for one in self._failures.values() if one.step.result == FAILED)
        names = [one.step.name for one in recorded if id(one.error) in causes]
        if names and isinstance(error, Exception) and not isinstance(error, Snooze):
            self.mark(mark_fatal, names)

    def _show_failures(self, failures: list[_Failure], error: BaseException | None) -> None:
        # These only show which step failed, so they must not replace its error.
        with suppress(Error, LeaseLost):
            for one in failures:
                step = self.forget_start(one.step, error)
                self.save_failure(replace(step, retries=0), one.error)
                # Middleware may call the handler again.
                self._used.discard(one.step.name)
                one.has_reached_handler = False

    def _hold_failures(self) -> None:
        """Keep the failures that the handler hasn't seen, for the next attempt to raise."""
        for one in self._failures.values():
            if not (one.has_reached_handler or one.step.result):
                self.save_failure(one.step, one.error, is_held=True, is_final=one.is_final)

    def _replay_early(self) -> None:
        """Find out now, not after the wait, whether the handler needs what wasn't recorded."""
        # A wait keeps its deadline, but a step would lose its backoff.
        if self._has_partial_failure and self._suspension and not self._has_paused_step:
            self._suspension.delay = timedelta(0)

    def _record_failures(self, failures: list[_Failure]) -> None:
        for one in failures:
            step = replace(one.step, result=FAILED)
            self.save_failure(step, one.error)
            one.step, one.is_final = step, True

    def _check_call(self, name: str) -> None:
        if self._halt and self._halt[1] == name and not isinstance(self._halt[0], _PERMANENT):
            # Trying the same step again is not going past it. It may have been committed anyway.
            self._halt, self._is_current = None, False
            self._used.discard(self._stored_name(name))
        self.check_not_suspended()
        if problem := name_problem(name):
            raise StepError(problem)
        if (outer := enclosing_step.get()) is not None:
            raise StepError(
                f"Step {name!r} is inside step {outer!r}, which later attempts skip. Call it from "
                "the handler instead."
            )
        if self.connection.in_atomic_block:
            raise StepError(
                f"Step {name!r} is inside a transaction, whose rollback would undo its record. "
                "Instead of @job(atomic=True) or transaction.atomic(), use step(…, atomic=True)."
            )

    def _stored_name(self, given: str) -> str:
        """Number a name that is used again after a failure."""
        name, count = given, 1
        while name in self._used and name in self._failures:
            count += 1
            name = f"{given}#{count}"
        return name

    def _find(self, name: str, kind: str, awaited_id: int | None) -> Step:
        if name in self._used:
            raise StepError(
                f"Job {self.job_id} uses the step name {name!r} twice. In a loop, put an id or a "
                "counter in the name."
            )
        step = self._steps.get(name) or self._new_step(name, kind, awaited_id)
        if step.kind != kind:
            raise StepError(
                f"Job {self.job_id} has recorded {name!r} as a {step.kind!r} step, but the code "
                f"now uses it as a {kind!r} step. Give the new step another name."
            )
        if step.given_id != awaited_id:
            raise StepError(
                f"Step {name!r} began to wait for {kind} {step.given_id}, but now got "
                f"{awaited_id}. Enqueue in a step that returns the id, so that it happens once."
            )
        return step

    def _new_step(self, name: str, kind: str, awaited_id: int | None) -> Step:
        if max(len(self._steps), len(self._used)) >= MAX_STEPS:
            raise StepError(
                f"Job {self.job_id} can't add step {name!r}, because it already has {MAX_STEPS} "
                "steps. For a long loop, use context.save_cursor() or enqueue a batch."
            )
        self._last_position += 1
        return Step(name, kind, self._last_position, awaited_id)

    def _check_may_begin(self, step: Step) -> None:
        context = self.context
        if _may_defer.get() and self._past:
            raise Deferred
        # The next attempt won't take a path that responds to a cancellation or a timeout.
        if step.kind == "step" and not (context._has_seen_stop or self.is_late()):
            self._due[step.name] = step
        if self._cancel_requested or context.is_cancelled or is_withdrawn(self):
            raise Cancel(f"The job was cancelled before step {step.name!r}.")
        self.check_time()
        if self._size >= MAX_BYTES:
            raise StepError(
                f"Job {self.job_id} can't add step {step.name!r}, because its steps have reached "
                f"{MAX_BYTES} bytes. Store large results in your own table, and return their ids."
            )
        if step.kind != "step":
            return
        backoff = max(step.time_left or timedelta(0), timedelta(0))
        if backoff and not (self._branches and self._unfinished > 1):
            # No other branch can have resumed the job early, so an operator has.
            backoff = timedelta(0)
        left = context.time_left if self.finished_steps else None
        may_time_out = left is not None and timedelta(0) < left < self._longest * _TIME_MARGIN
        if backoff or context.is_stopping or may_time_out:
            self._has_paused_step = True
            self.suspend(step.name, backoff)

    def _note(self, step: Step) -> Step:
        super()._note(step)
        if step.name == self._last_step and step.result is not None:
            self.has_reached_last_step = True
            self._failures.clear()
            self.suspend(step.name, timedelta(0))
        return step


async def _deferrable(function: Callable[[], Awaitable[T]]) -> T:
    # Each call has its own task, so this needs no reset.
    _may_defer.set(True)
    return await function()
