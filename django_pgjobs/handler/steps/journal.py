"""The journal: decides whether a step may run, so that a replay takes the path of the first run.

A handler always runs from the top. A step that is in the journal returns its stored result, and
any other step is added and runs. A *wait*, such as ``sleep``, is stored like a step, but suspends
the job instead of calling a function. ``Step.kind`` is "step" for all others. A *branch* is one of
the concurrent steps or waits of an async handler.

The handler may catch the *failure* of a step's function, and continue past it (raised.py). Any
other exception from a step or a wait, such as a suspension or a StepError, *halts* the attempt. A
replay would not raise it, so the handler must not continue past it: its next step, or its return,
raises it again. A suspension also replaces any error that follows it.
"""

from __future__ import annotations

import sys
import threading
import time
from asyncio import CancelledError, current_task
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final, NoReturn, TypeVar

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation
from django.db import Error
from django.utils.asyncio import async_unsafe

from ...exceptions import JobTimeout, LeaseLost, StepError
from ...outcomes import (
    ERRORS_AND_OUTCOMES,
    Cancel,
    Snooze,
    Suspended,
    find_suspension,
    is_error_or_outcome,
    without_group,
)
from ...store.steps.step_marks import mark_replayed
from ...store.steps.step_rows import PATCH, Step
from ..output import START, Section
from ..timeouts import has_timed_out
from ..uids import epoch_microseconds
from . import branches
from .branches import Branch, Branches, Deferred, Rank, current_branch
from .enclosing import calling_step, enclosing_step, submitting_step
from .failures import rebuild_with_stand_in
from .order import check_order
from .project_writes import has_project_database
from .raised import Failure, Failures, FailureState, select_causes
from .records import Records
from .turns import Turns
from .values import FAILED, name_problem
from .withdrawals import is_withdrawn

if TYPE_CHECKING:
    from ..context import JobContext

T = TypeVar("T")

#: Every attempt reads all steps, so their number and their total size are limited.
MAX_STEPS: Final = 1_000
MAX_BYTES: Final = 64 * 1024 * 1024

#: A step begins only if the time until the job's timeout is at least this multiple of the
#: attempt's longest step.
_TIME_MARGIN: Final = 1.5

#: These halt the attempt even if the handler tries the same step again.
_ALWAYS_HALTING: Final = (StepError, Suspended)


@dataclass(slots=True)
class _Ending:
    """Why the attempt must end. While the handler may go on, none of this is set."""

    #: The first exception that has halted the attempt, and the name of the step that raised it.
    halt: BaseException | None = None
    halted_at: str | None = None
    #: The exception that has suspended the attempt. Concurrent waits share it.
    suspension: Suspended | None = None
    #: Whether a step, and not only a wait, has suspended the attempt.
    is_suspended_by_step: bool = False


@dataclass(frozen=True, slots=True)
class StepRetry:
    """A failure of a step that its own ``max_attempts`` retries. ``tries`` counts from 1."""

    name: str
    error: BaseException
    tries: int
    max_attempts: int


class JournalHook:
    """Lets ``run_jobs()`` interrupt an attempt: each of these methods may suspend the journal."""

    def before_begin(self, journal: Journal, step: Step) -> None:
        """Called when a step or a wait without a result is allowed to begin."""

    def after_record(self, journal: Journal, step: Step) -> None:
        """Called when the outcome of a step or a wait has been stored."""

    def after_return(self, journal: Journal) -> None:
        """Called when the handler has returned, and the journal is settled."""


class Journal:
    """The steps of one attempt.

    ``JobContext`` runs each step or wait inside ``call``, which notes how it ends. In there,
    calls.py or waits.py looks it up with ``enter``. If a step has no result yet, calls.py goes on
    with ``start``, and calls its function inside ``running``. Once the handler has ended, the
    worker calls ``settle``.

    Attributes:
        records: Reads and writes the steps.
        reached: The names of the steps and waits that the handler has called.
        branches: The concurrent steps and waits. None until the handler awaits its first one.
        finished_steps: How many functions have succeeded in this attempt.
        failed_steps: How many have failed, and are retried by their step.
        retries: The failures of those steps, except the ones that a shutdown has caused.
        free_retries: The job's counts of free retries, to store with the snooze before a retry.
        failed_positions: The positions of the steps whose errors the handler has received.
        stopped_steps: The names of the steps whose functions have seen a cancellation.
        refused_step: The name of the new step or wait that came before a stored one, if any.
    """

    def __init__(self, context: JobContext, hooks: Sequence[JournalHook] = ()) -> None:
        self.context = context
        self.records = Records(context, on_saved=self._note_saved)
        self.reached: set[str] = set()
        self.branches: Branches | None = None
        self.finished_steps = 0
        self.failed_steps = 0
        self.retries: list[StepRetry] = []
        self.free_retries: str | None = None
        self.failed_positions: set[int] = set()
        self.stopped_steps: set[str] = set()
        self.refused_step: str | None = None
        self._hooks = hooks
        self._ending = _Ending()
        self._failures = Failures(self.records)
        self._turns = Turns(MAX_STEPS)
        # The stored names of the steps that this attempt has entered. Each is entered only once.
        self._used_names: set[str] = set()
        # The steps that were about to run, whether or not their functions were then called.
        self._steps_about_to_run: dict[str, Step] = {}
        # The positions of the steps that have begun and are not recorded yet.
        self._running: dict[str, int] = {}
        self._longest_step = timedelta(0)
        self._has_caught_up = context.claims == 1
        # Where output outside of steps goes: the section after the last step whose result or error
        # the handler has received. None drops that output.
        self._section_after_step: Section | None = START

    # Run a step or a wait, and note what the handler gets from it.

    def call(self, name: str, function: Callable[[], T]) -> T:
        """Run a step or a wait for the handler."""
        with self._tracking_outcome(name):
            return function()

    async def acall(
        self, name: str, function: Callable[[], Awaitable[T]], *, is_wait: bool = False
    ) -> T:
        """Async version of ``call``."""
        with self._tracking_outcome(name):
            try:
                is_named_wait = is_wait and isinstance(name, str)
                waits = {self._stored_name(name)} if is_named_wait else set[str]()
                return await self._run_in_turn(function, partial(self._rank, name), waits)
            except ERRORS_AND_OUTCOMES as error:
                # If a concurrent step has suspended the job, raise that suspension instead of a
                # new failure: the handler must not react while that step has tries left.
                ending = self._ending
                failures = self._failures.with_error(error)
                is_new = any(failure.state is not FailureState.RECORDED for failure in failures)
                if is_new and ending.is_suspended_by_step and ending.suspension:
                    raise ending.suspension from None
                raise

    async def _run_in_turn(
        self,
        function: Callable[[], Awaitable[T]],
        rank: Callable[[object], Rank],
        waits: set[str],
    ) -> T:
        """Make a call in a task of its own, and make it again each time that it is deferred.

        ``waits`` has the call's stored name if it is a wait, and is empty otherwise.
        """
        self.branches = self.branches or Branches(self.has_timed_out, self._running.__len__)
        branch = Branch(is_parallel=id(current_task()) != self.context._runner_id)

        async def call() -> T:
            # The task has its own context variables, so this needs no reset.
            current_branch.set(branch)
            try:
                return await function()
            finally:
                if not isinstance(sys.exception(), Deferred):
                    self._turns.undecided_waits -= waits

        self._turns.undecided_waits |= waits
        try:
            while True:
                with suppress(Deferred):
                    return await self.branches.run(call, rank)
        finally:
            self._turns.undecided_waits -= waits

    async def acall_at_once(self, function: Callable[[], Awaitable[T]]) -> T:
        """Await a call that is neither a step nor a wait."""
        # Count it as in flight, or another branch's failure could overtake the step after it.
        return await self._run_in_turn(function, lambda _error: Rank(branches.NEW_RESULT), set())

    def _is_in_branch(self) -> bool:
        """Return whether another task or thread than the handler's own makes the current call."""
        if branch := current_branch.get():
            return branch.is_parallel
        return threading.get_ident() != self.context._runner_id

    @contextmanager
    def _tracking_outcome(self, name: str) -> Iterator[None]:
        """Note the result or the exception that a step or a wait passes to the handler."""
        if isinstance(name, str):
            self.reached.add(self._stored_name(name))
        try:
            yield
        except (*ERRORS_AND_OUTCOMES, Suspended) as error:
            self._note_exception(name, error)
            raise
        self._note_result(name)

    def _note_exception(self, name: str, error: BaseException) -> None:
        """Note that the handler gets a step's failure, or an exception that halts it."""
        failures = self._failures.with_error(error)
        for failure in failures:
            if failure.state is FailureState.RAISED:
                failure.state = FailureState.RECEIVED
            self._turns.note_delivered(failure.step.name)
            # Direct further output to the section after this step.
            self._section_after_step = Section(failure.step.position)
            self.failed_positions.add(failure.step.position)
        # A timeout needs no halt, because raise_if_timed_out() raises it again.
        halts = not failures and not isinstance(error, JobTimeout)
        if halts and self._ending.halt is None:
            self._ending.halt = error
            self._ending.halted_at = name
        if isinstance(error, Suspended):
            # Drop further output: a finally block writes it again when the job really ends.
            self._section_after_step = None

    def _note_result(self, name: str) -> None:
        """Note that the handler is about to get the result of a step or a wait."""
        stored_name = self._stored_name(name)
        self._turns.note_delivered(stored_name)
        # Direct further output to the section after this step. A step that middleware has repeated
        # is stored under its first name, without "#2".
        if step := self.records.steps.get(stored_name) or self.records.steps.get(name):
            self._section_after_step = Section(step.position)

    def _rank(self, name: str, error: object) -> Rank:
        """Return the rank that decides when an async handler gets a call's result or ``error``."""
        if error is None:
            return self._turns.rank_result(self._stored_name(name))
        if failures := self._failures.with_error(error):
            is_recorded = failures[0].state is FailureState.RECORDED
            category = branches.STORED_FAILURE if is_recorded else branches.NEW_ERROR
            return Rank(category, position=failures[0].step.position)
        if isinstance(error, Deferred):
            return error.rank
        return Rank(branches.SUSPENSION if isinstance(error, Suspended) else branches.NEW_ERROR)

    # Look a step or a wait up, and decide whether it may begin.

    def enter(self, name: str, kind: str, awaited_id: int | None = None) -> Step:
        """Return the stored step with this name or a new one, or raise its recorded failure.

        ``awaited_id`` is the id of the job or batch that a wait is for.
        """
        self._lift_halt_for_retry(name)
        self._check_call(name)
        self._load_for_replay()
        # By calling a step, the handler has continued past the failures that it has received.
        # But while a step is left to run again, no other branch decides the handler's path.
        if not self.stopped_steps:
            self._failures.record(self._failures.received())
        step = self._find(self._stored_name(name), kind, awaited_id)
        # A step with this mark may have left work undone, so it runs again.
        if step.stopped_early:
            step = replace(step, result=None, error=None)
        if step.result is None:
            self._check_may_begin(step)
            for hook in self._hooks:
                hook.before_begin(self, step)
        self._used_names.add(step.name)
        self._raise_stored_failure(step)
        if kind == "step" and (step.error or step.time_left is not None):
            # Drop the error and the backoff of an earlier try.
            return replace(step, error=None, time_left=None)
        return step

    def enter_patch(self, name: str) -> Step:
        """Return the stored patch with this name, or a new one."""
        self._check_call(name)
        self._load_for_replay()
        return self._find(f"patched({name})", PATCH, None)

    def _lift_halt_for_retry(self, name: str) -> None:
        """Let the handler call the step that has halted it again. That isn't going past it."""
        ending = self._ending
        is_retry = ending.halt is not None and ending.halted_at == name
        if is_retry and not isinstance(ending.halt, _ALWAYS_HALTING):
            ending.halt = None
            ending.halted_at = None
            # Read the steps again, because this one may have been committed despite the error.
            self.records.is_loaded = False
            self._used_names.discard(self._stored_name(name))

    def _check_call(self, name: str) -> None:
        """Raise if the handler may not call this step or wait now."""
        self.raise_if_halted()
        if problem := name_problem(name):
            raise StepError(problem)
        _refuse_event_loop(name)
        if (outer := enclosing_step.get()) is not None:
            raise StepError(
                f"Step {name!r} is inside step {outer!r}, which later attempts skip. Call it from "
                "the handler instead."
            )
        if self.records.connection.in_atomic_block:
            raise StepError(
                f"Step {name!r} is inside a transaction, whose rollback would undo its record. "
                "Instead of @job(atomic=True) or transaction.atomic(), use step(…, atomic=True)."
            )

    def _load_for_replay(self) -> None:
        """Read the stored steps once, and note which of them have yet to be replayed."""
        if self.records.is_loaded:
            return
        self.records.load()
        steps = [step for step in self.records.steps.values() if step.kind != PATCH]
        self._turns.load([step for step in steps if step.name not in self._used_names])

    def _stored_name(self, base_name: str) -> str:
        """Return a step's name in the journal, which is normally the one that the handler gave.

        A handler may catch the failure of "charge" and call it again. That is the step "charge#2".
        """
        name = base_name
        count = 1
        while name in self._used_names and name in self._failures.by_name:
            count += 1
            name = f"{base_name}#{count}"
        return name

    def _find(self, name: str, kind: str, awaited_id: int | None) -> Step:
        """Return the stored step or a new one. Raise StepError if the call contradicts it."""
        if name in self._used_names:
            raise StepError(
                f"Job {self.context.id} uses the step name {name!r} twice. In a loop, put an id "
                "or a counter in the name."
            )
        step = self.records.steps.get(name) or self._new_step(name, kind, awaited_id)
        if step.kind != kind:
            raise StepError(
                f"Job {self.context.id} has recorded {name!r} as a {step.kind!r} step, but the "
                f"code now uses it as a {kind!r} step. Give the new step another name."
            )
        if step.requested_id != awaited_id:
            raise StepError(
                f"Step {name!r} began to wait for {kind} {step.requested_id}, but now got "
                f"{awaited_id}. Enqueue in a step that returns the id, so that it happens once."
            )
        return step

    def _new_step(self, name: str, kind: str, awaited_id: int | None) -> Step:
        if max(len(self.records.steps), len(self._used_names)) >= MAX_STEPS:
            raise StepError(
                f"Job {self.context.id} can't add step {name!r}, because it already has "
                f"{MAX_STEPS} steps. For a long loop, use context.save_cursor() or enqueue a "
                "batch."
            )
        self.records.last_position += 1
        position = self.records.last_position
        return Step(name, kind, position, awaited_id, is_parallel=self._is_in_branch())

    def _check_may_begin(self, step: Step) -> None:
        """Raise or suspend if a step without a result must not begin now."""
        context = self.context
        self._turns.defer_start(step)
        # The next attempt won't reach a step that responds to a cancellation or a timeout.
        if not (context._has_seen_stop or self.has_timed_out()):
            self._stop_if_behind(step)
            if step.kind == "step":
                # Remember the step, so that it is stored as unfinished if it doesn't get to run.
                self._steps_about_to_run[step.name] = step
        # A job is "withdrawn" if it, or a workflow that it is a child of, has been superseded.
        if self.records.is_cancel_requested or context.is_cancelled or is_withdrawn(self.records):
            raise Cancel(f"The job was cancelled before step {step.name!r}.")
        self.raise_if_timed_out()
        if self.records.size >= MAX_BYTES:
            raise StepError(
                f"Job {self.context.id} can't add step {step.name!r}, because its steps have "
                f"reached {MAX_BYTES} bytes. Store large results in your own table, and return "
                "their ids."
            )
        if step.kind == "step":
            self._suspend_if_unready(step)

    def defer_end(self, wait: Step, read_event_time: Callable[[], datetime | None]) -> None:
        """Before a wait that is over is recorded, let those with earlier events go first."""
        branch = current_branch.get()
        if branch and branch.may_defer_end and self._turns.undecided_waits - {wait.name}:
            branch.may_defer_start = False
            branch.may_defer_end = False
            # The call will enter the wait again, which is stored by now.
            self._used_names.discard(wait.name)
            self.records.steps[wait.name] = replace(wait, is_stored=True)
            event_time = read_event_time()
            turn = epoch_microseconds(event_time) if event_time else 0
            raise Deferred(Rank(branches.ENDED_WAIT, turn, wait.position))

    def _stop_if_behind(self, step: Step) -> None:
        """End the attempt if a new step or wait comes before one that the job has stored."""
        # Only a replay can be behind, and only until it has stored something new.
        if self._has_caught_up or step.name in self.records.steps:
            return
        if error := check_order(self, step):
            self.refused_step = step.name
            self._abort_with(error, step)
        self._has_caught_up = not step.is_parallel

    def _abort_with(self, error: StepError, step: Step) -> NoReturn:
        """Suspend, because the handler could catch the error. settle() raises it afterward."""
        self.context._step_error = error
        self.suspend(step.name, timedelta(0), by_step=True)

    def _suspend_if_unready(self, step: Step) -> None:
        """Suspend the job during a backoff or a shutdown, or if the step might time out."""
        context = self.context
        # If a failed step's backoff isn't over, something has resumed the job early. Another
        # unfinished branch may have, and then this step must go on waiting. Otherwise it was an
        # operator, who wants the step to run now.
        backoff = timedelta(0)
        if self.branches and self.records.unfinished_count > 1:
            backoff = max(step.time_left or timedelta(0), timedelta(0))
        # The attempt's first step always begins, or the job might never advance.
        until_timeout = context.time_left if self.finished_steps else None
        may_time_out = (
            until_timeout is not None
            and timedelta(0) < until_timeout < self._longest_step * _TIME_MARGIN
        )
        if backoff or context.is_stopping or may_time_out:
            self.suspend(step.name, backoff, by_step=True)

    # Call a step's function, and keep track of the steps that are running.

    def start(self, step: Step, *, runs_once: bool, is_atomic: bool) -> Step:
        """Store that a step starts, so that a replay must come back to it after a crash.

        ``runs_once`` means that the step must not start twice.
        """
        if is_atomic and step.is_started and has_project_database():
            error = StepError(
                f"Step {step.name!r} of job {self.context.id} was interrupted between its two "
                "commits, so the database 'default' may have its writes. Check that before you "
                "retry the job, which runs the step again."
            )
            self._abort_with(error, step)
        if runs_once and (step.is_started or step.saw_cancellation):
            retry = "the job from that step" if step.saw_cancellation else "the job"
            error = StepError(
                f"Step {step.name!r} of job {self.context.id} has already been started. It has "
                "max_attempts=1, so it will not run again. Check what it has done before you "
                f"retry {retry}, which runs the step again."
            )
            self._abort_with(error, step)
        is_new = step.name in self._steps_about_to_run and step.name not in self.records.steps
        has_marks = step.is_started or step.stopped_early or step.is_unreached
        if is_new or runs_once or has_marks or step.saw_cancellation:
            return self.records.open(step, is_started=runs_once, saw_cancellation=False)
        return step

    @contextmanager
    def running(self, step: Step) -> Iterator[None]:
        """Mark the block that calls a step's function and records it."""
        token = enclosing_step.set(step.name)
        start_time = time.perf_counter()
        self._running[step.name] = step.position
        try:
            yield
        finally:
            self._running.pop(step.name, None)
            duration = timedelta(seconds=time.perf_counter() - start_time)
            self._longest_step = max(self._longest_step, duration)
            enclosing_step.reset(token)

    def _note_saved(self, step: Step) -> None:
        """Update the counts after a step's result or error has been stored."""
        if step.error is None:
            # The step may have failed earlier, if middleware has called the handler again.
            self.failed_positions.discard(step.position)
        if step.kind == "step" and step.error is None:
            self.finished_steps += 1
            self.context._has_saved_progress = True  # noqa: SLF001
        if step.result is not None:
            self.context.attempt = 1
            # A timeout that counts from the latest progress starts over.
            self.context._timeout_extension.note_progress()
            for hook in self._hooks:
                hook.after_record(self, step)

    def forget_start(self, step: Step, error: BaseException | None) -> Step:
        """Let a step that runs at most once start again, if ``error`` is a snooze."""
        # A LimitExhausted is a Snooze too, and may be inside an exception group.
        if step.is_started and error and isinstance(without_group(error), Snooze):
            return self.records.open(step, is_started=False)
        return step

    @property
    def is_in_step(self) -> bool:
        """Whether a step has begun and is not recorded yet. Any thread may ask."""
        return bool(self._running)

    def note_cancellation_seen(self, *, is_foreign_thread: bool) -> None:
        """Note that the caller's step knows of a cancellation, and so may leave work undone.

        ``is_foreign_thread`` means that the calling thread lacks the handler's context variables.
        Such a thread may be working for any running step.
        """
        if name := calling_step():
            self.stopped_steps.add(name)
        elif is_foreign_thread or not self.branches:
            self.stopped_steps.update(list(self._running))

    def section(self, *, is_foreign_thread: bool) -> Section | None:
        """Return the section of the output that the caller writes to, or None to drop its text.

        A foreign thread, which lacks the handler's context variables, writes to the running step
        if there is only one. So does any other thread while the handler is busy with a sync step.
        """
        name = enclosing_step.get() or submitting_step.get()
        running = list(self._running)
        may_work_for_step = is_foreign_thread or not self.branches
        if name is None and may_work_for_step and len(running) == 1:
            (name,) = running
        position = self._running.get(name or "")
        return self._section_after_step if position is None else Section(position, in_step=True)

    # Stop the handler.

    def suspend(self, name: str, delay: timedelta, *, by_step: bool = False) -> NoReturn:
        """End the attempt, to continue after ``delay`` at the latest.

        ``by_step`` says that ``name`` is a step that isn't running, and not a wait.
        """
        ending = self._ending
        # Only a step is ever running, and a wait is not.
        if by_step or name in self._running:
            ending.is_suspended_by_step = True
        if output := self.context._output:
            output.close_sections()
        # Of concurrent waits, the one that ends first decides.
        suspension = ending.suspension or Suspended(name, delay)
        ending.suspension = suspension
        suspension.delay = min(suspension.delay, delay)
        raise suspension

    def raise_if_halted(self) -> None:
        """Raise if the handler goes on although the attempt was halted."""
        error = self._ending.halt
        name = self._ending.halted_at
        if error is None:
            return
        if not isinstance(error, Suspended):
            raise error
        # After a suspension, calling a step is no mistake in another branch, or in a finally block
        # that the suspension is passing through. That step runs when the job is resumed.
        if self.branches or find_suspension(sys.exception()):
            raise error
        raise StepError(
            f"Job {self.context.id} was suspended at {name!r}, but its handler went on. Don't "
            "catch BaseException or use a bare except around a wait without raising the exception "
            "again."
        )

    def has_timed_out(self) -> bool:
        """Return whether the job has timed out."""
        return has_timed_out(self.context)

    def raise_if_timed_out(self) -> None:
        """Raise JobTimeout if the job has timed out, unless it keeps its partial work."""
        if self.has_timed_out() and not self.context._keeps_partial_work:
            raise JobTimeout

    def abort(self) -> None:
        """Cancel the running async steps. Call this in their event loop."""
        if self.branches is not None:
            self.branches.abort()

    # Raise the failures of steps.

    def fail(self, step: Step, error: BaseException, *, is_final: bool) -> NoReturn:
        """Raise the failure of a step, which the handler may catch and continue past."""
        self._failures.add(step, error, is_final=is_final)
        raise error

    def _raise_stored_failure(self, step: Step) -> None:
        """Raise a step's recorded failure, or one that the last attempt's handler never got."""
        stored_error = self.records.decrypt(step.name, step.error or "{}")
        # Failures.save_unreceived() sets "is_held".
        if step.result == FAILED or stored_error.get("is_held"):
            error, substitute_class = rebuild_with_stand_in(stored_error)
            # If the error's class isn't loaded, a base class is raised. Tell operators which.
            if substitute_class != step.replayed_as:
                self.records.mark(mark_replayed, step.name, substitute_class)
            self.fail(step, error, is_final=stored_error.get("is_final", True))

    def last_failure(self) -> BaseException | None:
        """Return the latest failure that the handler has received and not continued past."""
        failures = self._failures.received()
        return failures[-1].error if failures else None

    def forget_failures(self) -> None:
        """Drop the failures instead of storing them, as a crash would."""
        self._failures.by_name.clear()

    # End the attempt.

    def settle(self, error: BaseException | None) -> None:
        """Store what is left to store, after the handler has returned or raised ``error``.

        If the handler has swallowed an exception that halts the attempt, this may raise it.
        """
        self._settle(error, self._suspension_before(error))

    async def asettle(self, error: BaseException | None) -> None:
        """Like ``settle``, after waiting for the steps that have begun."""
        suspension = self._suspension_before(error)
        if self.branches is not None:
            await self.branches.close()
        # Use a thread only if there may be something to write.
        if self._failures.by_name or self._postponed_steps(error):
            await sync_to_async(self._settle)(error, suspension)
        else:
            self._settle(error, suspension)

    def _suspension_before(self, error: BaseException | None) -> Suspended | None:
        """Return the suspension that came before the handler's ``error``, and replaces it.

        The suspension may be the error's cause. With ``gather(return_exceptions=True)``, for
        example, the handler gets it in place of a result, and fails when it uses that.
        """
        if not isinstance(error, (*ERRORS_AND_OUTCOMES, BaseExceptionGroup)):
            return None
        if isinstance(error, StepError):
            return None
        if self._ending.halt is None or self.has_timed_out():
            return None
        # A step's failure reaches the handler before the waits of other branches, so it stands,
        # unless another step has suspended the job.
        if self._failures.have_caused(error) and not self._ending.is_suspended_by_step:
            return None
        return find_suspension(self._ending.halt)

    def _settle(self, error: BaseException | None, suspension: BaseException | None) -> None:
        """Store the attempt's failures and open steps, and raise what replaces ``error``.

        ``suspension`` is the result of ``_suspension_before``.
        """
        # From here on, ``error`` is what really ends the attempt. An exception group may hold a
        # suspension, for example.
        error = suspension or find_suspension(error) or error
        failures = self._failures.received()
        if self._ending.suspension and isinstance(error, Suspended | None):
            # The next attempt raises the failures that the handler hasn't received yet.
            self._failures.save_unreceived()
        causes = select_causes(failures, error)
        is_interrupted = self._was_interrupted(error)
        if is_interrupted or causes:
            # The handler has not continued past these failures, so their steps run again.
            self._save_for_display(failures, error)
        else:
            self._failures.record(failures)
            self._resume_at_once_if_partial()
        if self._failures.is_final(error, causes, is_interrupted=is_interrupted):
            # This tells the worker not to retry the job.
            self.context._final_error = error
        # Store the steps that didn't get to run, so that we can tell if a replay misses them.
        with suppress(Error, LeaseLost):
            for step in self._postponed_steps(error):
                self.records.open(step)
        self._failures.mark_fatal(error)
        # Replace the handler's outcome with a StepError or a suspension that it has caught. If it
        # has returned although the attempt was halted, raise that too.
        if replacement := self.context._step_error or suspension:
            raise replacement
        if error is None:
            self.raise_if_halted()
            for hook in self._hooks:
                hook.after_return(self)

    def _was_interrupted(self, error: BaseException | None) -> bool:
        """Return whether the handler was stopped before it could react to its steps' failures."""
        is_own_end = isinstance(error, Suspended | None) or is_error_or_outcome(error)
        if self.has_timed_out() or not is_own_end:
            return True
        # A failure reaches the handler only after the other steps, and one of them must run again.
        if self.stopped_steps:
            return True
        # Concurrent steps may have failed too, while gather() raised only the exception that
        # halts the attempt.
        return not isinstance(self._ending.halt, Suspended | None)

    def _save_for_display(self, failures: list[Failure], error: BaseException | None) -> None:
        """Store the errors for operators to see. A replay runs these steps again."""
        # These writes only show which step failed, so their errors must not replace the step's.
        with suppress(Error, LeaseLost):
            for failure in failures:
                step = self.forget_start(failure.step, error)
                self.records.save_failure(replace(step, retries=0), failure.error)
                # Middleware may call the handler again.
                self._used_names.discard(failure.step.name)
                failure.state = FailureState.RAISED

    def _resume_at_once_if_partial(self) -> None:
        """Resume a suspended job at once if a part of a recorded exception couldn't be stored.

        If the handler needs the missing part, its replay then fails now, not after the wait.
        """
        # Resuming early is harmless for a wait, which keeps its deadline. A step that has
        # suspended the job would lose its backoff.
        ending = self._ending
        if (
            self.records.has_partial_failure
            and ending.suspension
            and not ending.is_suspended_by_step
        ):
            ending.suspension.delay = timedelta(0)

    def _postponed_steps(self, error: BaseException | None) -> list[Step]:
        """Return the steps that the attempt leaves for the next one, and has not stored."""
        # A job that has recorded nothing starts over, and its arguments can still be replaced.
        if not self.records.steps:
            return []
        has_succeeded = error is None and self._ending.halt is None
        if has_succeeded:
            return []
        # Storing them needs the ORM thread, which may be stuck in an interrupted step.
        if self.branches and (self.has_timed_out() or isinstance(error, CancelledError)):
            return []
        return [
            step
            for name, step in self._steps_about_to_run.items()
            if name not in self.records.steps
        ]


def _refuse_event_loop(name: str) -> None:
    """Raise if Django would refuse to store a step from this thread, after its function ran."""
    try:
        _check_thread()
    except SynchronousOnlyOperation:
        raise StepError(
            f"Step {name!r} was called synchronously from async code. Await the async version, "
            "such as `await context.astep()` or `await context.asleep()`."
        ) from None


@async_unsafe
def _check_thread() -> None:
    """Do nothing: the decorator has Django's rule."""
