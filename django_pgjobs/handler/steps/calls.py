"""Call the function of a step, and record its result or decide what its failure means.

The *journal* (journal.py) stores the job's steps. A *try* is one call of a step's function. A step
with its own ``max_attempts`` gets further tries, and the job is suspended between them, which uses
none of the job's attempts. A *free retry* doesn't count against the step's ``max_attempts``
either. The job counts its free retries by cause, to limit them or to slow them down.

When the function raises, the first row that applies decides what happens:

=======================  =========================  ===========================================
Cause                    Result                     What is counted
=======================  =========================  ===========================================
Seen cancellation        The error is raised        No try. A return counts as raising Cancel.
Outage, timeout, snooze  The error is raised        No try. The worker treats it as in any job.
Shutdown signal          The job is suspended       A free retry
Missing migration        The error is raised        A free retry, when the worker requeues it
Permanent error          The step fails             Nothing
Open circuit breaker     The job is suspended       A free retry, if the step has retries
Other, with tries left   The job is suspended       A try, in ``step.retries``
Other, on the last try   The step fails             Nothing
=======================  =========================  ===========================================

When a step *fails*, the handler gets its error, and may catch it and go on. The rows for a
shutdown and a migration apply only while the job has free retries left for that cause, and not if
the step or the job has ``max_attempts=1``.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from inspect import isawaitable, iscoroutine, iscoroutinefunction
from time import perf_counter
from typing import Any, Final, NoReturn

from asgiref.sync import sync_to_async
from django.db import Error

from ...definitions.registry import registry
from ...definitions.retries import (
    Backoff,
    BackoffPolicy,
    backoff_bounds,
    chosen_delay,
    is_retryable,
    longest_backoff,
)
from ...exceptions import AttemptError, InvalidPayload, LeaseLost, StepError
from ...outcomes import (
    Cancel,
    Retry,
    Snooze,
    as_error,
    checked_delay,
    is_error_or_outcome,
    raise_if_outcome,
    without_group,
)
from ...parsing import short_repr
from ...store.connections.outages import find_failed_connection, is_unavailable
from ...store.migrations import find_missing_migration
from ...store.steps.step_rows import Step
from ..errors import class_path, error_chain
from ..free_retries import SHUTDOWN, minimum_retry_delay, next_free_retry
from ..shutdowns import is_caused_by_shutdown, wait_for_stop_signal
from ..timeouts import interruptible, uninterruptible
from .journal import Journal, StepRetry
from .values import encode_step_result

logger = logging.getLogger("django_pgjobs.worker")

#: These exceptions end the attempt, but don't count as a failure of the step.
_INTERRUPTIONS: Final = (AttemptError, Snooze)


@dataclass(slots=True)
class Call:
    """One call of ``context.step()``, which describes the attributes."""

    journal: Journal
    name: str
    function: Callable[[], Any]
    atomic: bool
    max_attempts: int | None
    backoff: BackoffPolicy | None
    # The function has succeeded, but its result can't be stored.
    _is_unstorable: bool = False

    @uninterruptible
    def run(self) -> Any:
        """Return the step's result. Call its function unless the step has already finished."""
        journal = self.journal
        records = journal.records
        step = self._enter()
        if step.result is None:
            with journal.running(step):
                started = perf_counter()
                try:
                    if self.atomic:
                        repeat = partial(journal.suspend, step.name, timedelta(0))
                        function = partial(self._call_and_encode, step)
                        finished = records.finish_atomically(step, function, started, repeat)
                        return records.read(finished)
                    text = self._call_and_encode(step)
                except BaseException as error:
                    if not is_error_or_outcome(error):
                        raise
                    self._fail(step, without_group(error))
                step = records.finish(step, text, started)
        return records.read(step)

    async def arun(self) -> Any:
        """Like ``run``, for a function that may return an awaitable."""
        if self.atomic:
            return await sync_to_async(self.run)()
        journal = self.journal
        records = journal.records
        step = await sync_to_async(self._enter)()
        if step.result is None:
            with journal.running(step):
                started = perf_counter()
                try:
                    if iscoroutinefunction(self.function):
                        value = self.function()
                    else:
                        # Only the call tells whether a lambda blocks or returns a coroutine.
                        value = await sync_to_async(self._call)()
                    if isawaitable(value):
                        value = await value
                    self._raise_if_stopped(step)
                    text = self._encode(value)
                    journal.raise_if_timed_out()
                except BaseException as error:
                    if not is_error_or_outcome(error):
                        raise
                    await sync_to_async(self._fail)(step, without_group(error))
                step = await _await_shielded(sync_to_async(records.finish)(step, text, started))
        return records.read(step)

    @interruptible
    def _call(self) -> Any:
        return self.function()

    def _call_and_encode(self, step: Step) -> str:
        """Call the function, and return its encoded result."""
        value = self._call()
        # The function may have swallowed the timeout, and skipped some of its work.
        self.journal.raise_if_timed_out()
        self._raise_if_stopped(step)
        return self._encode(value)

    def _raise_if_stopped(self, step: Step) -> None:
        """Raise Cancel if the function saw a cancellation, and so may have left work undone."""
        if step.name in self.journal.stopped_steps:
            raise Cancel(f"The job was cancelled during step {step.name!r}.")

    def _encode(self, value: Any) -> str:
        """Return the function's result as JSON, or raise StepError if it can't be stored."""
        raise_if_outcome(value)
        if isawaitable(value):
            _close_if_coroutine(value)
            raise StepError(
                f"The function of step {self.name!r} is async. Use `await context.astep()`, and "
                "no atomic=True: async code has no transactions."
            )
        try:
            return encode_step_result(value)
        except InvalidPayload as error:
            # Note that the function's work is done although its result is lost. That doesn't apply
            # to an atomic step, whose work is rolled back.
            self._is_unstorable = not self.atomic
            note = "" if self.atomic else " Its function succeeded, and a retry calls it again."
            raise StepError(f"Step {self.name!r} can't be recorded. {error}{note}") from error

    def _enter(self) -> Step:
        """Validate the options and look the step up. Prepare it to run, unless it has finished."""
        _check_function(self.name, self.function)
        self._check_retry_options()
        step = self.journal.enter(self.name, "step")
        if step.result is not None:
            return step
        runs_once = self.max_attempts == 1 and not self.atomic
        return self.journal.start(step, runs_once=runs_once, is_atomic=self.atomic)

    def _check_retry_options(self) -> None:
        """Raise StepError if ``max_attempts`` or ``backoff`` is invalid."""
        max_tries = self.max_attempts
        backoff = self.backoff
        has_retry_options = max_tries is not None or backoff is not None
        if has_retry_options and (type(max_tries) is not int or max_tries < 1):
            raise StepError(
                f"To retry step {short_repr(self.name)}, max_attempts must be a positive integer, "
                f"not {short_repr(max_tries)}."
            )
        if not (backoff is None or isinstance(backoff, Backoff) or callable(backoff)):
            # Anything else must be a duration.
            try:
                checked_delay(backoff, "backoff")
            except (TypeError, ValueError) as error:
                raise StepError(f"Step {short_repr(self.name)} is invalid: {error}") from None

    def _fail(self, step: Step, error: BaseException) -> NoReturn:
        """Suspend the job until the step's next try, or raise its error."""
        journal = self.journal
        if self._is_unstorable:
            # open() stores the step as unfinished, here with a note that its function succeeded.
            with suppress(Error, LeaseLost):
                journal.records.open(step, is_unstorable=True)
        # A step that runs only once has stored its start, which forbids another. If the error is a
        # snooze, clear that, because the function has asked to be called again.
        step = journal.forget_start(step, error)
        if step.name in journal.stopped_steps:
            self._stop(step, error)
        # Pass on an error that isn't the step's fault: an outage, a snooze or a timeout.
        if self._is_outage(error) or isinstance(error, _INTERRUPTIONS) or journal.has_timed_out():
            raise error
        # The step may have been committed anyway, as when an on_commit hook raises.
        if self.atomic and journal.records.has_finished(step):
            raise error
        # Retry for free after a shutdown signal, or if a migration is missing, unless the step or
        # the job must run only once.
        must_run_once = self.max_attempts == 1 or journal.context.max_attempts == 1
        if not must_run_once:
            self._suspend_if_signaled(step, error)
            self._raise_if_unmigrated(error)
        self._count_failed_try(step, error)

    def _stop(self, step: Step, error: BaseException) -> NoReturn:
        """Leave a step that saw a cancellation without an outcome. Its error halts the attempt."""
        if step.is_started:
            with suppress(Error, LeaseLost):
                self.journal.records.open(step, saw_cancellation=True)
        raise error

    def _count_failed_try(self, step: Step, error: BaseException) -> NoReturn:
        """Suspend the job until the step's next try, or raise to the handler if there is none."""
        journal = self.journal
        max_tries = self.max_attempts or 1
        try_number = step.retries + 1
        # A step with retries keeps its tries while the job's circuit breaker is open.
        is_free_retry = self._has_retries and journal.records.is_breaker_open()
        used_tries = step.retries if is_free_retry else try_number
        delay = self._next_backoff(try_number, error) if used_tries < max_tries else None
        if delay is None:
            # No try is left, or the error is permanent, so fail() raises it. A final failure makes
            # the job dead if the handler doesn't catch it.
            is_final = self.max_attempts is not None
            # A saga must learn of a step that won't succeed, even from `except Exception`.
            has_attempts_left = journal.context.attempt < journal.context.max_attempts
            will_run_again = isinstance(error, Retry) and has_attempts_left and not is_final
            journal.fail(step, error if will_run_again else as_error(error), is_final=is_final)
        if is_free_retry:
            # Slow these tries down, because max_attempts doesn't limit them.
            retry = next_free_retry(journal.context, "breaker")
            delay = max(delay, minimum_retry_delay(retry.number))
            journal.free_retries = retry.counts
        # The worker reports the error from this list, because the handler never gets it.
        journal.retries.append(StepRetry(step.name, error, try_number, max_tries))
        self._suspend_for_retry(replace(step, retries=used_tries), error, delay, try_number)

    def _raise_if_unmigrated(self, error: BaseException) -> None:
        """Raise ``error`` if a missing migration explains it, and a free retry is left."""
        if not find_missing_migration(error_chain(error)):
            return
        retry = next_free_retry(self.journal.context, "unmigrated")
        if retry.is_allowed:
            # The step keeps its tries. The worker counts the free retry when it requeues the job,
            # in _requeue_until_migrated().
            raise error
        # None is left, so the caller counts a try, and may suspend the job. A suspension clears
        # the job's counts unless it is given some, and the free retries would start all over.
        self.journal.free_retries = retry.counts

    def _suspend_if_signaled(self, step: Step, error: BaseException) -> None:
        """Retry the step without counting the try, if a deploy's stop signal caused ``error``.

        The handler doesn't get the error, because it must not compensate for such a failure.
        """
        context = self.journal.context
        wait_for_stop_signal(context, error)
        # is_caused_by_shutdown() also checks that a free retry is left.
        if is_caused_by_shutdown(context, error) and not isinstance(error, Cancel):
            self.journal.free_retries = next_free_retry(context, SHUTDOWN).counts
            self._suspend_for_retry(step, error, timedelta(0), step.retries + 1)

    def _suspend_for_retry(
        self, step: Step, error: BaseException, delay: timedelta, try_number: int
    ) -> NoReturn:
        """Store the error, and suspend the job for ``delay``, until the step's next try."""
        journal = self.journal
        journal.records.save_failure(replace(step, time_left=delay), error)
        journal.failed_steps += 1
        message = "A step failed and will be retried: id=%s attempt=%s error=%s"
        logger.warning(message, journal.context.id, try_number, class_path(error))
        journal.suspend(step.name, delay)

    @property
    def _has_retries(self) -> bool:
        return (self.max_attempts or 1) > 1

    def _is_outage(self, error: BaseException) -> bool:
        """Return whether the job's own database was down. The worker doesn't count that."""
        # A step without retries must pass on its function's own error, so ignore its causes.
        causes = error_chain(error) if self._has_retries else [error]
        connection = self.journal.records.connection
        return any(
            is_unavailable(cause) and find_failed_connection(cause) is connection
            for cause in causes
        )

    def _next_backoff(self, try_number: int, error: BaseException) -> timedelta | None:
        """Return the backoff after a failure, or None if it is final."""
        if isinstance(error, Cancel):
            return None
        job = registry.get(self.journal.context.name)
        if not is_retryable(error, retry_on=job.retry_on, discard_on=job.discard_on):
            return None
        policy = job.backoff if self.backoff is None else self.backoff
        if isinstance(error, Retry) and error.delay is not None:
            policy = error.delay
        if (delay := chosen_delay(policy, try_number, error)) is not None:
            return delay
        # Exponential backoff with full jitter.
        base, cap = backoff_bounds(policy)
        return longest_backoff(base, cap, try_number) * random.random()  # noqa: S311


async def _await_shielded(record: Awaitable[Step]) -> Step:
    """Await a step's write. Unshielded, a cancellation would drop it before its thread starts."""
    task = asyncio.ensure_future(record)
    try:
        return await asyncio.shield(task)
    finally:
        await task


def _check_function(name: str, function: object) -> None:
    if not callable(function):
        _close_if_coroutine(function)
        raise StepError(
            f"Step {short_repr(name)} takes a function, not a {type(function).__name__}. Pass "
            "`lambda: f(x)` instead of `f(x)`, which runs in every attempt."
        )


def _close_if_coroutine(value: object) -> None:
    """Prevent the warning about a coroutine that was never awaited."""
    if iscoroutine(value):
        value.close()
