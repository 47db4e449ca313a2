"""The journal: decides whether a step may run, so that a replay takes the path of the first run.

A handler always runs from the top. A step that is in the journal returns its stored result, and
any other step runs and is added. A *wait*, such as ``sleep``, is stored like a step, but suspends
the job instead of calling a function. ``Step.kind`` is "step" for all others. A *branch* is one of
the concurrent steps or waits of an async handler.

Suppose that the step "charge" raises CardDeclined. That is a *failure* of the step:

- If the handler catches it, and then calls another step or returns, it has *continued past* the
  failure. The failure is then *recorded* as the step's outcome, and every replay raises it again.
- If the failure ends the handler instead, the next attempt runs "charge" again.

Any other exception from a step or a wait, such as a suspension or a StepError, *halts* the
attempt. A replay would not raise it, so the handler must not continue past it: its next step, or
its return, raises it again. A suspension also replaces any error that follows it.

The base class ``Records`` reads and writes the steps, and ``FailureRecords`` tracks the failures.
"""

from __future__ import annotations

import itertools
import sys
import time
from asyncio import CancelledError
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Final, NoReturn, TypeVar

from asgiref.sync import sync_to_async
from django.db import Error

from ...exceptions import JobTimeout, LeaseLost, StepError
from ...outcomes import Cancel, Suspended, find_suspension
from ...store.steps import Step
from ..output import Section
from ..timeouts import has_timed_out
from . import branches
from .branches import Branches, Deferred, Rank, deferrable, may_defer
from .failure_records import FailureRecords, ids_in_chain
from .raised import Failure, Halt
from .records import enclosing_step
from .values import name_problem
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


class Journal(FailureRecords):
    """The steps of one attempt.

    ``JobContext`` runs each step or wait inside ``call``, which notes how it ends. In there,
    calls.py or waits.py looks it up with ``enter``. If a step has no result yet, calls.py goes on
    with ``start``, and calls its function inside ``running``. Once the handler has ended, the
    worker calls ``settle``.

    Attributes:
        reached: The names of the steps and waits that the handler has called.

    Args:
        last_step: Tests simulate a crash by suspending the job as soon as this step is recorded.
    """

    def __init__(self, context: JobContext, last_step: str | None = None) -> None:
        super().__init__(context)
        self._last_step = last_step
        self.has_reached_last_step = False
        self.reached: set[str] = set()
        # The stored names of the steps that this attempt has entered. Each is entered only once.
        self._used_names: set[str] = set()
        # The steps that were about to run, whether or not their functions were then called.
        self._steps_about_to_run: dict[str, Step] = {}
        self._longest_step = timedelta(0)
        self._failures: dict[str, Failure] = {}
        # The first exception that has halted the attempt.
        self._halt: Halt | None = None
        # Whether a step, and not only a wait, has suspended the attempt.
        self._is_suspended_by_step = False
        # The finished steps that the handler has yet to replay, numbered as they finished.
        self._steps_to_replay: dict[str, int] = {}
        # Numbers the results of an async handler's new steps as they finish.
        self._new_result_turns = itertools.count()

    # Run a step or a wait, and note what the handler gets from it.

    def call(self, name: str, function: Callable[[], T]) -> T:
        """Run a step or a wait for the handler."""
        with self._tracking_outcome(name):
            return function()

    async def acall(self, name: str, function: Callable[[], Awaitable[T]]) -> T:
        """Async version of ``call``."""
        self._branches = self._branches or Branches(self.has_timed_out)
        rank = partial(self._rank, name)
        with self._tracking_outcome(name):
            try:
                with suppress(Deferred):
                    return await self._branches.run(partial(deferrable, function), rank)
                # The step is new, and had to wait while the other branches replayed their stored
                # steps. Now run it.
                return await self._branches.run(function, rank)
            except Exception as error:
                # If a concurrent step has suspended the job, raise that suspension instead of a
                # new failure: the handler must not react while that step has tries left.
                failures = self._failures_with(error)
                is_unrecorded = any(failure.step.result is None for failure in failures)
                if is_unrecorded and self._is_suspended_by_step and self._suspension:
                    raise self._suspension from None
                raise

    @contextmanager
    def _tracking_outcome(self, name: str) -> Iterator[None]:
        """Note the result or the exception that a step or a wait passes to the handler."""
        if isinstance(name, str):
            self.reached.add(self._stored_name(name))
        try:
            yield
        except (Exception, Suspended) as error:
            self._note_exception(name, error)
            raise
        self._note_result(name)

    def _note_exception(self, name: str, error: BaseException) -> None:
        """Note that the handler gets a step's failure, or an exception that halts it."""
        failures = self._failures_with(error)
        for failure in failures:
            failure.has_reached_handler = True
            self._steps_to_replay.pop(failure.step.name, None)
            # Direct further output to the section after this step.
            self._section_after_step = Section(failure.step.position)
            self.failed_positions.add(failure.step.position)
        # A timeout needs no halt, because raise_if_timed_out() raises it again.
        halts = not failures and not isinstance(error, JobTimeout)
        if halts and self._halt is None:
            self._halt = Halt(error, name)
        if isinstance(error, Suspended):
            # Drop further output: a finally block writes it again when the job really ends.
            self._section_after_step = None

    def _note_result(self, name: str) -> None:
        """Note that the handler is about to get the result of a step or a wait."""
        stored_name = self._stored_name(name)
        self._steps_to_replay.pop(stored_name, None)
        # Direct further output to the section after this step. A step that middleware has repeated
        # is stored under its first name, without "#2".
        if step := self._steps.get(stored_name) or self._steps.get(name):
            self._section_after_step = Section(step.position)

    def _rank(self, name: str, error: object) -> Rank:
        """Return the rank that decides when an async handler gets a call's result or ``error``."""
        if error is None:
            if (index := self._steps_to_replay.get(self._stored_name(name))) is not None:
                return Rank(branches.STORED_RESULT, turn=index)
            return Rank(branches.NEW_RESULT, turn=next(self._new_result_turns))
        if failures := self._failures_with(error):
            step = failures[0].step
            category = branches.STORED_FAILURE if step.result else branches.NEW_ERROR
            return Rank(category, position=step.position)
        if isinstance(error, Deferred):
            return Rank(branches.DEFERRED_STEP)
        return Rank(branches.SUSPENSION if isinstance(error, Suspended) else branches.NEW_ERROR)

    # Look a step or a wait up, and decide whether it may begin.

    def enter(self, name: str, kind: str, awaited_id: int | None = None) -> Step:
        """Return the stored step with this name or a new one, or raise its recorded failure.

        ``awaited_id`` is the id of the job or batch that a wait is for.
        """
        self._lift_halt_for_retry(name)
        self._check_call(name)
        if not self._is_loaded:
            self._load_for_replay()
        # By calling a step, the handler has continued past the failures that it has received.
        self._record_failures(self._unrecorded_failures())
        step = self._find(self._stored_name(name), kind, awaited_id)
        # A step that saw a cancellation may have left work undone, so it runs again.
        if step.stopped_early:
            step = replace(step, result=None, error=None)
        if step.result is None:
            self._check_may_begin(step)
        self._used_names.add(step.name)
        self._raise_stored_failure(step)
        if kind == "step":
            # Drop the error and the backoff of an earlier try.
            return replace(step, error=None, time_left=None)
        return step

    def _lift_halt_for_retry(self, name: str) -> None:
        """Let the handler call the step that has halted it again. That isn't going past it."""
        halt = self._halt
        if halt and halt.step_name == name and not isinstance(halt.error, _ALWAYS_HALTING):
            self._halt = None
            # Read the steps again, because this one may have been committed despite the error.
            self._is_loaded = False
            self._used_names.discard(self._stored_name(name))

    def _check_call(self, name: str) -> None:
        """Raise if the handler may not call this step or wait now."""
        self.raise_if_halted()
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

    def raise_if_halted(self) -> None:
        """Raise if the handler goes on although the attempt was halted."""
        if self._halt is None:
            return
        error = self._halt.error
        name = self._halt.step_name
        if not isinstance(error, Suspended):
            raise error
        # After a suspension, calling a step is no mistake in another branch, or in a finally block
        # that the suspension is passing through. That step runs when the job is resumed.
        if self._branches or find_suspension(sys.exception()):
            raise error
        raise StepError(
            f"Job {self.job_id} was suspended at {name!r}, but its handler went on. Don't catch "
            "BaseException or use a bare except around a wait without raising the exception again."
        )

    def _load_for_replay(self) -> None:
        """Read the stored steps, and note which of them have yet to be replayed."""
        self.persist(self._load)
        finished_names = [
            step.name
            for step in self._steps.values()
            if step.result and not step.stopped_early and step.name not in self._used_names
        ]
        self._steps_to_replay = {name: index for index, name in enumerate(finished_names)}

    def _stored_name(self, base_name: str) -> str:
        """Return a step's name in the journal, which is normally the one that the handler gave.

        A handler may catch the failure of "charge" and call it again. That is the step "charge#2".
        """
        name = base_name
        count = 1
        while name in self._used_names and name in self._failures:
            count += 1
            name = f"{base_name}#{count}"
        return name

    def _find(self, name: str, kind: str, awaited_id: int | None) -> Step:
        """Return the stored step or a new one. Raise StepError if the call contradicts it."""
        if name in self._used_names:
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
        if step.requested_id != awaited_id:
            raise StepError(
                f"Step {name!r} began to wait for {kind} {step.requested_id}, but now got "
                f"{awaited_id}. Enqueue in a step that returns the id, so that it happens once."
            )
        return step

    def _new_step(self, name: str, kind: str, awaited_id: int | None) -> Step:
        if max(len(self._steps), len(self._used_names)) >= MAX_STEPS:
            raise StepError(
                f"Job {self.job_id} can't add step {name!r}, because it already has {MAX_STEPS} "
                "steps. For a long loop, use context.save_cursor() or enqueue a batch."
            )
        self._last_position += 1
        return Step(name, kind, self._last_position, awaited_id)

    def _check_may_begin(self, step: Step) -> None:
        """Raise or suspend if a step without a result must not begin now."""
        context = self.context
        # In an async handler, let the other branches replay their stored steps first.
        if may_defer.get() and self._steps_to_replay:
            raise Deferred
        # Remember the step, so that it is stored as unfinished if it doesn't get to run. Skip a
        # step that responds to a cancellation or a timeout: the next attempt won't reach it.
        if step.kind == "step" and not (context._has_seen_stop or self.has_timed_out()):
            self._steps_about_to_run[step.name] = step
        # A job is "withdrawn" if it, or a workflow that it is a child of, has been superseded.
        if self._cancel_requested or context.is_cancelled or is_withdrawn(self):
            raise Cancel(f"The job was cancelled before step {step.name!r}.")
        self.raise_if_timed_out()
        if self._size >= MAX_BYTES:
            raise StepError(
                f"Job {self.job_id} can't add step {step.name!r}, because its steps have reached "
                f"{MAX_BYTES} bytes. Store large results in your own table, and return their ids."
            )
        if step.kind == "step":
            self._suspend_if_unready(step)

    def _suspend_if_unready(self, step: Step) -> None:
        """Suspend the job during a backoff or a shutdown, or if the step might time out."""
        context = self.context
        # If a failed step's backoff isn't over, something has resumed the job early. Another
        # unfinished branch may have, and then this step must go on waiting. Otherwise it was an
        # operator, who wants the step to run now.
        backoff = timedelta(0)
        if self._branches and self._unfinished_count > 1:
            backoff = max(step.time_left or timedelta(0), timedelta(0))
        # The attempt's first step always begins, or the job might never advance.
        until_timeout = context.time_left if self.finished_steps else None
        may_time_out = (
            until_timeout is not None
            and timedelta(0) < until_timeout < self._longest_step * _TIME_MARGIN
        )
        if backoff or context.is_stopping or may_time_out:
            self._is_suspended_by_step = True
            self.suspend(step.name, backoff)

    # Call a step's function, or stop.

    def start(self, step: Step, *, runs_once: bool) -> Step:
        """Prepare to call a step's function. Only the unusual cases below write to the database.

        ``runs_once`` means that the step must not start twice, so its start is stored first.
        """
        if runs_once and step.is_started:
            self.context._step_error = StepError(
                f"Step {step.name!r} of job {self.job_id} has already been started. It has "
                "max_attempts=1, so it will not run again. Check what it has done before you "
                "retry the job, which runs the step again."
            )
            # Suspend, because the handler could catch the error. settle() raises it afterward.
            self._is_suspended_by_step = True
            self.suspend(step.name, timedelta(0))
        # Store the start of a step that runs once, or clear an earlier attempt's flags.
        if runs_once or step.is_started or step.stopped_early or step.is_unreached:
            return self.open(replace(step, is_started=runs_once))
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

    def _note(self, step: Step) -> Step:
        """Remember a step that was just stored, and simulate a crash if it is ``last_step``."""
        super()._note(step)
        if step.name == self._last_step and step.result is not None:
            self.has_reached_last_step = True
            self._failures.clear()
            self.suspend(step.name, timedelta(0))
        return step

    def suspend(self, name: str, delay: timedelta) -> NoReturn:
        """End the attempt, to continue after ``delay`` at the latest."""
        # Only a step is ever running, and a wait is not.
        if name in self._running:
            self._is_suspended_by_step = True
        super().suspend(name, delay)

    def has_timed_out(self) -> bool:
        """Return whether the job has timed out."""
        return has_timed_out(self.context)

    def raise_if_timed_out(self) -> None:
        """Raise JobTimeout if the job has timed out, unless it keeps its partial work."""
        if self.has_timed_out() and not self.context._keeps_partial_work:
            raise JobTimeout

    def abort(self) -> None:
        """Cancel the running async steps. Call this in their event loop."""
        if self._branches is not None:
            self._branches.abort()

    # End the attempt.

    def settle(self, error: BaseException | None) -> None:
        """Store what is left to store, after the handler has returned or raised ``error``.

        If the handler has swallowed an exception that halts the attempt, this may raise it.
        """
        self._settle(error, self._suspension_before(error))

    async def asettle(self, error: BaseException | None) -> None:
        """Like ``settle``, after waiting for the steps that have begun."""
        suspension = self._suspension_before(error)
        if self._branches is not None:
            await self._branches.close()
        # Use a thread only if there may be something to write.
        if self._failures or self._postponed_steps(error):
            await sync_to_async(self._settle)(error, suspension)
        else:
            self._settle(error, suspension)

    def _suspension_before(self, error: BaseException | None) -> Suspended | None:
        """Return the suspension that came before the handler's ``error``, and replaces it.

        The suspension may be the error's cause. With ``gather(return_exceptions=True)``, for
        example, the handler gets it in place of a result, and fails when it uses that.
        """
        if not isinstance(error, Exception | BaseExceptionGroup) or isinstance(error, StepError):
            return None
        if self._halt is None or self.has_timed_out():
            return None
        # A step's failure reaches the handler before the waits of other branches, so it stands,
        # unless another step has suspended the job.
        if self._comes_from_step(error) and not self._is_suspended_by_step:
            return None
        return find_suspension(self._halt.error)

    def _settle(self, error: BaseException | None, suspension: BaseException | None) -> None:
        """Store the attempt's failures and open steps, and raise what replaces ``error``.

        ``suspension`` is the result of ``_suspension_before``.
        """
        # From here on, ``error`` is what really ends the attempt. An exception group may hold a
        # suspension, for example.
        error = suspension or find_suspension(error) or error
        failures = self._unrecorded_failures()
        if self._suspension and isinstance(error, Suspended | None):
            # The next attempt raises the failures that the handler hasn't received yet.
            self._save_unreceived_failures()
        cause_ids = ids_in_chain(error)
        is_interrupted = self._was_interrupted(error)
        has_ended_with_failure = any(id(failure.error) in cause_ids for failure in failures)
        if is_interrupted or has_ended_with_failure:
            # The handler has not continued past these failures, so their steps run again.
            self._save_for_display(failures, error)
        else:
            self._record_failures(failures)
            self._resume_at_once_if_partial()
        if self._is_final_failure(error, cause_ids, failures, is_interrupted=is_interrupted):
            # This tells the worker not to retry the job.
            self.context._final_error = error
        # Store the steps that didn't get to run, so that we can tell if a replay misses them.
        with suppress(Error, LeaseLost):
            for step in self._postponed_steps(error):
                self.open(step)
        self._mark_fatal_failures(error, cause_ids)
        # Replace the handler's outcome with a StepError or a suspension that it has caught. If it
        # has returned although the attempt was halted, raise that too.
        if replacement := self.context._step_error or suspension:
            raise replacement
        if error is None:
            self.raise_if_halted()

    def _was_interrupted(self, error: BaseException | None) -> bool:
        """Return whether the handler was stopped before it could react to its steps' failures."""
        if self.has_timed_out() or not isinstance(error, Exception | Suspended | None):
            return True
        # Concurrent steps may have failed too, while gather() raised only the exception that
        # halts the attempt.
        return self._halt is not None and not isinstance(self._halt.error, Suspended)

    def _postponed_steps(self, error: BaseException | None) -> list[Step]:
        """Return the steps that the attempt leaves for the next one, and has not stored."""
        # A job that has recorded nothing starts over, and its arguments can still be replaced.
        if not self._steps:
            return []
        has_succeeded = error is None and self._halt is None
        if has_succeeded:
            return []
        # Storing them needs the ORM thread, which may be stuck in an interrupted step.
        if self._branches and (self.has_timed_out() or isinstance(error, CancelledError)):
            return []
        return [step for name, step in self._steps_about_to_run.items() if name not in self._steps]
