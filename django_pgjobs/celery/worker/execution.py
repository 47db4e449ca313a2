"""What runs around a task in Celery's pool: in a child process, a thread or a greenlet.

Celery's main process sends a function into its pool that calls the task's *tracer*. The tracer
calls the task, stores its result and sends its signals. pool.py wraps that function in an
``Assignment``, which also acknowledges the task beforehand, and decides the job's outcome
afterward. The outcome travels back to the main process in a ``RunReport``, where handover.py
receives it.

To *acknowledge* a task records that this attempt is its job's only one (see runs.py).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from functools import cache
from threading import Event
from typing import Any, Final, NamedTuple

from billiard.einfo import ExceptionInfo  # type: ignore[import-untyped]
from celery import current_app
from celery.exceptions import Reject

from ...definitions.pools import PROCESSES
from ...handler.context import set_running_job
from ...handler.stderr import with_stderr
from ...sentry import protect_process
from ...store.celery_tasks import TaskState
from ...store.claim import ClaimedJob
from ...store.execute import WorkerId
from ...store.finish import AttemptOutcome, Success, UnsuccessfulEnding
from ...worker.attempts import Attempt, Phase, build_context
from ...worker.process_hooks import prepare_process
from ...worker.run.outcomes.failures import classify, requeued
from .. import internals
from ..connections import start_keeping_connections
from ..running.definitions import build_definition
from ..runs import TaskRun, end_body, patch_tasks
from .sessions import reuse_sessions

#: The delay of a task that is requeued because an ``on_process_start`` hook hasn't succeeded.
_DELAY_AFTER_FAILED_HOOK: Final = timedelta(seconds=10)

_cached_definition: Final = cache(build_definition)


class RunReport(NamedTuple):
    """How a run has ended.

    Attributes:
        tracer_result: Celery's tuple ``(has_failed, failure or result, seconds)``, in which a
            failure is an ``ExceptionInfo``. None if the tracer wasn't called or has raised.
        outcome: The outcome of the job, or None if the task is revoked.
    """

    tracer_result: Any
    outcome: AttemptOutcome | None


class Assignment(NamedTuple):
    """A claimed job on its way into Celery's pool.

    Attributes:
        envelope: All of the task's message except its body.
        trace: The function that Celery wanted its pool to call. It calls the tracer.
        is_encrypted: Whether the job's arguments are stored encrypted.
    """

    job: ClaimedJob
    worker_id: WorkerId
    envelope: dict[str, Any]
    trace: Callable[..., Any]
    is_encrypted: bool

    def run_in_child(self, *args: Any) -> RunReport:
        """Run the task in a process of its own, which keeps a connection for our statements."""
        start_keeping_connections()
        reuse_sessions(current_app)
        patch_tasks()
        if self.is_encrypted:
            protect_process()
        return self.run(current_app, TaskRun.start, *args)

    def run(self, app: Any, start: Callable[[TaskRun], TaskState], *args: Any) -> RunReport:
        """Run the task, and return the outcome of its job.

        Args:
            start: Calls ``TaskRun.start``, on whichever thread has the connection for it. That
                looks for a revocation, and acknowledges the task unless it has ``acks_late``.
                Celery's own acknowledgment comes only after the task has started, so with that,
                a crash could run the task twice.
            args: Celery's arguments for ``trace``.
        """
        context = build_context(self.job, self.worker_id, Event())
        attempt = Attempt(self.job, context, PROCESSES)
        # If an on_process_start hook hasn't succeeded, requeue the job without running it.
        if not prepare_process():
            ending = requeued(attempt, delay=_DELAY_AFTER_FAILED_HOOK)
            return RunReport(tracer_result=None, outcome=replace(ending, has_started=False))
        run = TaskRun(app.tasks[self.job.job_name], attempt.context, self.envelope)
        run.is_encrypted = self.is_encrypted
        tracer_result = None
        set_running_job(attempt.context)
        try:
            if start(run).is_revoked:
                return RunReport(tracer_result=None, outcome=None)
            # From the moment that the task's own function ends, a send must not join a transaction
            # that it has left open. See bookkeeping.py.
            internals.call_after_body(internals.get_worker_tracer(run.task), end_body)
            # From here on, no error may requeue the task as one that hasn't started.
            attempt.advance(Phase.RUNNING)
            with run.as_current(), run.protecting_retry():
                tracer_result = self._call_tracer(args)
                has_failed = tracer_result[0]
                run.error = internals.unwrap_exception(tracer_result[1]) if has_failed else None
            if isinstance(run.error, Reject):
                run.is_requeued = run.error.requeue and run.task.acks_late
            # This raises unless the job has succeeded.
            run.finish()
        except Exception as error:
            return RunReport(tracer_result, _ending_for_error(attempt, run, error, tracer_result))
        finally:
            set_running_job(None)
        return RunReport(tracer_result, Success(*attempt.key, result=None))

    def _call_tracer(self, args: tuple[Any, ...]) -> Any:
        try:
            return self.trace(*args)
        except Reject:
            # A callback such as on_success() has raised it. Return the tracer's form of a failure.
            return 1, ExceptionInfo(internal=True), 0.0


def _ending_for_error(
    attempt: Attempt, run: TaskRun, error: Exception, tracer_result: Any
) -> UnsuccessfulEnding:
    """Turn the exception that has ended a run into the outcome of its job."""
    attempt.definition = _cached_definition(run.task)
    # Name the job's arguments, or a task's TypeError would look like a call that never reached the
    # handler. Their values have stayed in the main process.
    attempt.context.arguments = {"envelope": None, "body": None}
    ending = classify(attempt, error)
    if tracer_result and error is run.error:
        # The task itself has raised the error, so store the traceback that Celery has recorded.
        failure = tracer_result[1]
        traceback = with_stderr(failure.traceback, error, attempt.context)
        ending = replace(ending, traceback=traceback)
    return ending
