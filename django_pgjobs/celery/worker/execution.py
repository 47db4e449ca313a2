"""What runs around a task in Celery's pool: in a child process, a thread or a greenlet.

The main process sends an ``Assignment`` into the pool, and gets a ``RunReport`` back. In between
runs the *tracer*, Celery's function that calls the task, stores its result and sends its signals.
It returns ``(has_failed, failure or result, seconds)``. The ``envelope`` is all of the task's
message except its body.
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

from ...definitions.attempts.context import set_running_job
from ...definitions.attempts.stderr import with_stderr
from ...definitions.pools import PROCESSES
from ...sentry import protect_process
from ...store.celery_tasks import TaskState
from ...store.claim import ClaimedJob
from ...store.execute import WorkerId
from ...store.finish import AttemptOutcome, Success
from ...worker.attempts import Attempt, Phase, build_context
from ...worker.process_hooks import prepare_process
from ...worker.run.outcomes.failures import classify, requeued
from .. import internals
from ..bookkeeping import note_body_ended
from ..connections import start_keeping_connections
from ..running.definitions import build_definition
from ..runs import TaskRun, patch_tasks
from .sessions import reuse_sessions

#: The delay of a task whose process has a startup hook that failed.
_UNPREPARED_DELAY: Final = timedelta(seconds=10)

_definition_of: Final = cache(build_definition)


class RunReport(NamedTuple):
    """How a run has ended.

    Attributes:
        result: What Celery's tracer has returned, or None if it hasn't.
        outcome: The outcome of the job, or None if the task is revoked.
    """

    result: Any
    outcome: AttemptOutcome | None


class Assignment(NamedTuple):
    """A claimed job on its way into Celery's pool. ``trace`` is the function that Celery chose."""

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
        """Record the start, call the tracer with ``args``, and decide the outcome.

        Celery acknowledges a task only after it has started, so a crash could run it twice.
        """
        attempt = Attempt(self.job, build_context(self.job, self.worker_id, Event()), PROCESSES)
        # If an on_process_start hook hasn't succeeded, requeue the job without running it.
        if not prepare_process():
            ending = requeued(attempt, delay=_UNPREPARED_DELAY)
            return RunReport(None, replace(ending, has_started=False))
        run = TaskRun(app.tasks[self.job.job_name], attempt.context, self.envelope)
        run.is_encrypted = self.is_encrypted
        result = None
        set_running_job(attempt.context)
        try:
            if start(run).is_revoked:
                return RunReport(None, None)
            internals.call_after_body(internals.tracer_of(run.task), note_body_ended)
            # From here on, no error may requeue the task as one that hasn't started.
            attempt.advance(Phase.RUNNING)
            with run.as_current(), run.protecting_retry():
                result = self._call_tracer(args)
                has_failed = result[0]
                run.error = internals.unwrap_exception(result[1]) if has_failed else None
            if isinstance(run.error, Reject):
                run.is_requeued = run.error.requeue and run.task.acks_late
            # This raises unless the job has succeeded. classify() turns the exception into an
            # outcome.
            run.finish()
        except Exception as error:
            attempt.definition = _definition_of(run.task)
            # Name the job's arguments, or a task's TypeError would look like a call that never
            # reached the handler. Their values have stayed in the main process.
            attempt.context.arguments = {"envelope": None, "body": None}
            ending = classify(attempt, error)
            if result and error is run.error:
                traceback = with_stderr(result[1].traceback, error, attempt.context)
                ending = replace(ending, traceback=traceback)
            return RunReport(result, ending)
        finally:
            set_running_job(None)
        return RunReport(result, Success(*attempt.key, None))

    def _call_tracer(self, args: tuple[Any, ...]) -> Any:
        try:
            return self.trace(*args)
        except Reject:
            # Raised by a handler such as on_success().
            return 1, ExceptionInfo(internal=True), 0.0
