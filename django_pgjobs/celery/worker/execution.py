"""What runs around a task in Celery's pool: in a child process, a thread or a greenlet.

Celery's main process sends a function into its pool that calls the task's *tracer*. The tracer
calls the task, stores its result and sends its signals. pool.py wraps that function in an
``Assignment``, which also acknowledges the task beforehand, and decides the job's outcome
afterward. The outcome travels back to the main process in a ``RunReport``, where handover.py
receives it.

To *acknowledge* a task records that this attempt is its job's only one (see runs.py).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import timedelta
from functools import cache
from threading import Event
from typing import Any, Final, NamedTuple

from billiard.einfo import ExceptionInfo  # type: ignore[import-untyped]
from celery import current_app, signals
from celery.exceptions import Reject
from django.db import DataError, IntegrityError, connections

from ...conf import get_settings
from ...definitions.pools import PROCESSES
from ...handler.context import set_running_job
from ...handler.stderr import with_stderr
from ...outcomes import ERRORS_AND_OUTCOMES
from ...sentry import protect_process
from ...store.celery.tasks import TaskState
from ...store.claim.claiming import ClaimedJob
from ...store.execute import WorkerId
from ...store.finish.finishing import AttemptOutcome, Success, UnsuccessfulEnding
from ...worker.attempts import Attempt, Phase, build_context
from ...worker.process_hooks import prepare_process
from ...worker.run.connections.reuse import (
    forbid_reuse,
    install_driver,
    recycle_session,
    sets_custom_parameter,
    start_reusing_sessions,
    stop_reusing_sessions,
)
from ...worker.run.outcomes.failures import classify, requeued
from ...worker.run.outcomes.repeated_mail import with_queued_mail
from ...worker.run.stopping.deadlines import DeadlineWatch
from .. import internals
from ..connections import start_keeping_connections
from ..running.definitions import build_definition
from ..runs import TaskRun, end_body, patch_tasks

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
        _reuse_sessions(current_app)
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
        except ERRORS_AND_OUTCOMES as error:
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
    attempt: Attempt, run: TaskRun, error: BaseException, tracer_result: Any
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
    return with_queued_mail(attempt, ending, error)


@cache
def _reuse_sessions(app: Any) -> None:
    """Start reusing sessions in this child process, unless Celery keeps connections open.

    Celery closes Django's connections before and after each task, and still does. Just before
    that, their sessions are taken out and reset, as ``worker/run/connections/reuse.py`` describes.
    """
    if get_settings().reuse_connections and not app.conf.get("CELERY_DB_REUSE_MAX"):
        start_reusing_sessions(DeadlineWatch())
        internals.call_before_closing(app, _keep_sessions)
        signals.worker_process_shutdown.connect(lambda **_: stop_reusing_sessions(), weak=False)


def _keep_sessions(closes_all: bool) -> None:
    """Take the sessions out of the connections that Celery is about to close.

    A connection that is seen for the first time is only prepared: its queries are checked from now
    on. ``closes_all`` is whether Celery ignores ``CONN_MAX_AGE``.
    """
    for connection in connections.all(initialized_only=True):
        if _check_query not in connection.execute_wrappers:
            # At the front, because Django pops the last item when execute_wrapper() exits.
            connection.execute_wrappers.insert(0, _check_query)
            # Behind a pooler, the timeout watch finds a session by labels on its queries, and a
            # task's queries have none.
            install_driver(connection, is_watched=False)
        elif closes_all or connection.settings_dict["CONN_MAX_AGE"] == 0:
            recycle_session(connection)


def _check_query(
    execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: Mapping[str, Any]
) -> Any:
    """Execute a query, and give up its session if a reset may not make that as good as new."""
    connection = context["connection"]
    if not isinstance(sql, str) or sets_custom_parameter(sql):
        forbid_reuse(connection)
    try:
        return execute(sql, params, many, context)
    except (DataError, IntegrityError):
        raise
    except BaseException:
        # The server may have become a standby, or a time limit may have interrupted the query.
        forbid_reuse(connection)
        raise
