"""Callbacks through which a worker handles durable steps and Celery tasks.

The worker calls the ``Lifecycle`` of a job's definition at fixed points of each attempt, and so
needs no knowledge of either. The class here handles steps, and celery/outcomes.py has a subclass.

1. ``acknowledges_early`` before the handler is called.
2. ``must_defer_cancellation`` and ``abort`` if a running handler has to be stopped.
3. ``handled_error`` and ``after_call`` when the handler has ended.
4. ``check_success`` when the middleware has returned too.
5. ``amend_ending``, ``call_arguments`` and ``retried_step`` if the attempt didn't succeed.

A context's *journal* tracks the handler's steps, and is None if it has called none. An *ending* is
the outcome to store for an attempt that didn't succeed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar, Final

from asgiref.sync import sync_to_async

from ..exceptions import StepOrderError
from ..outcomes import find_suspension
from ..schema.faults import Fault
from ..states import Outcome
from . import shutdowns
from .steps import unreached, unread

if TYPE_CHECKING:
    from ..definitions.definition import JobDefinition
    from ..store.finish.finishing import UnsuccessfulEnding
    from .context import JobContext
    from .steps.journal import StepRetry

#: An attribute of a task's handler: the time limit that the task declares, in seconds, or None.
TIME_LIMIT: Final = "task_time_limit"


class Lifecycle:
    """Callbacks that a kind of job adds to its attempts. This base class handles steps."""

    # Whether the job is a Celery task. Celery chooses the handler's pool, doesn't pass it the
    # job's context, and has acted on its result by the time it returns. A success then stands,
    # even after a cancellation.
    is_external: ClassVar[bool] = False

    def acknowledges_early(self, max_attempts: int | None) -> bool:
        """Return whether the handler records its own start, after which it never runs again.

        ``max_attempts`` is the declared number. The job's row may allow more.
        """
        return False

    def after_call(self, context: JobContext, error: BaseException | None) -> None:
        """Called when the handler has returned or raised, before the middleware sees that."""
        if context._journal is not None:
            # Store the failures of its steps. This may raise an error that replaces the handler's.
            context._journal.settle(error)
        # In a replay, check that the handler hasn't returned before a step that is unfinished.
        if context.claims > 1 and self._may_have_missed_step(context, error):
            unreached.report_unreached_steps(context)
        if _completes_workflow(context, error):
            unread.log_unread_messages(context)
        if error is not None and not self.is_external:
            # If a stop signal may have caused the error, give it time to reach the worker too.
            shutdowns.wait_for_stop_signal(context, error)

    async def aafter_call(self, context: JobContext, error: BaseException | None) -> None:
        """Async version of ``after_call``."""
        if context._journal is not None:
            await context._journal.asettle(error)
        if context.claims > 1 and self._may_have_missed_step(context, error):
            await sync_to_async(unreached.report_unreached_steps)(context)
        if _completes_workflow(context, error):
            await sync_to_async(unread.log_unread_messages)(context)
        # Use a thread only if there is something to wait for.
        if (
            error is not None
            and not self.is_external
            and shutdowns.signal_exit_codes(context, error)
        ):
            await asyncio.to_thread(shutdowns.wait_for_stop_signal, context, error)

    def _may_have_missed_step(self, context: JobContext, error: BaseException | None) -> bool:
        """Return whether the handler may have returned without reaching an unfinished step."""
        return (
            error is None and not self.is_external and unreached.may_have_unreached_steps(context)
        )

    def handled_error(self, context: JobContext) -> BaseException | None:
        """Return the step's failure that made the handler return Retry, Snooze or Cancel, if any.

        It becomes the ``__context__`` of that outcome, as if that were raised in an except block.
        """
        return None if context._journal is None else context._journal.last_failure()

    def check_success(self, context: JobContext) -> None:
        """Raise if the attempt must not succeed, although the middleware has returned."""
        if context._step_error:
            raise context._step_error
        if context._journal is not None:
            context._journal.raise_if_halted()

    def amend_ending(
        self, ending: UnsuccessfulEnding, context: JobContext, error: BaseException
    ) -> UnsuccessfulEnding:
        """Return the ending to record after ``error``, with what the job's steps add to it."""
        if context._has_unreached_step:  # noqa: SLF001
            # Skip the on_failure job, which would undo the work that the handler has finished.
            ending = replace(ending, runs_hook=False)
        if isinstance(context._step_error, StepOrderError):
            # A deploy can heal the job, whatever its retry policy says. Its service isn't to
            # blame, and its hook would undo work that has succeeded.
            return replace(ending, may_retry=True, fault=Fault.SITE, runs_hook=False)
        if (journal := context._journal) is None:
            return ending
        # The circuit breaker counts each finished step as a success.
        ending = replace(ending, successful_calls=journal.finished_steps)
        is_suspended = ending.outcome is Outcome.SNOOZED and find_suspension(error) is not None
        if not is_suspended:
            return replace(ending, is_suspension=False)
        # A workflow is suspended either to wait or to retry a failed step. The latter isn't stored
        # as a suspension, because the circuit breaker counts it as a failed call.
        retries_step = journal.failed_steps > 0
        return replace(
            ending,
            is_suspension=not retries_step,
            retries_without_counting=retries_step,
            # Despite its name, this field has the counts of all free retries, by cause.
            outages=journal.free_retries,
        )

    def call_arguments(
        self, definition: JobDefinition, stored: Mapping[str, Any]
    ) -> dict[str, Any]:
        """Return what the project's code gets of these arguments, and an error may thus quote."""
        return definition.by_name(stored)

    def retried_step(self, context: JobContext, error: BaseException) -> StepRetry | None:
        """If ``error`` suspends the job in order to retry a step, return that step's failure.

        Of several concurrent steps, return the first. Return None for any other error, such as a
        wait, a snooze, or the free retry after a shutdown.
        """
        if context._journal is None or find_suspension(error) is None:
            return None
        return next(iter(context._journal.retries), None)

    def must_defer_cancellation(self, context: JobContext) -> bool:
        """Return whether a cancellation must wait until a running step is recorded.

        Any thread may ask.
        """
        return context._journal is not None and context._journal.is_in_step

    def abort(self, context: JobContext) -> None:
        """Cancel the running async steps after all. Call this in the handler's event loop."""
        if context._journal is not None:
            context._journal.abort()


def _completes_workflow(context: JobContext, error: BaseException | None) -> bool:
    """Return whether a handler that has called a step or a wait has returned in time."""
    if error is not None or context._journal is None:
        return False
    return not (context._has_seen_stop or context._journal.has_timed_out())
