"""Follow a claimed job while Celery's worker has its message, and decide the job's outcome.

pool.py creates a ``Handover`` for each message. The attempt lasts until the task ends, even if
Celery acknowledges the message earlier. Celery's pool announces that end by calling one of three
callbacks. The handover wraps them, so that each also passes the job's outcome to our worker:

- ``_on_return``: our code around the task (execution.py) has returned, with the outcome. This is
  the ordinary case, whether the task has succeeded or raised an exception.
- ``_on_error``: the pool itself reports an error, such as a child process that has died.
- ``_on_timeout``: the task has reached a time limit.

After an error, Celery's own callback normally stores the failure in the result backend. If Celery
wouldn't deliver the task again, the error is then *final*, and the job is dead. After any other
error, the job is retried, or running/settling.py stores the task's failure later.

A task with a *custom strategy*, as in celery-batches, takes its messages in its own way, so the
pool's callbacks may never be called. Then pool.py ends its job.
"""

from __future__ import annotations

import signal
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from time import monotonic, sleep
from typing import Any

from celery.exceptions import Terminated, TimeLimitExceeded, WorkerLostError

from ...definitions.definition import JobDefinition
from ...exceptions import JobTimeout, ProcessDied
from ...handler.context import is_final_error, mark_final_error
from ...handler.queued_mail import forget_mail
from ...handler.shutdowns import SIGNAL_SPREAD
from ...store.finish.finishing import AttemptOutcome
from ...worker.attempts import Attempt
from ...worker.run.outcomes.failures import classify, process_died, requeued
from ...worker.run.outcomes.uncounted_attempts import uncounted_after_shutdown
from .. import internals
from ..crashes import report_crash
from ..runs import TaskRun, revocation_outcome
from .execution import RunReport


@dataclass(slots=True, eq=False)
class Handover:
    """Turns the callbacks of Celery's pool into the job's outcome.

    Attributes:
        task: Celery's task.
        envelope: The message without its body.
        end: Passes the job's outcome to our worker. Only the first outcome counts.
        request: Celery's object for the received message, once it has sent ``task_received``. A
            custom strategy may never send that.
        started_at: When the task was given to Celery's pool.
        kill_requested_at: When the job turned out to be cancelled, or its lease lost.
        is_killed: We have told Celery's pool to kill the task for that reason.
    """

    attempt: Attempt
    definition: JobDefinition
    task: Any
    envelope: dict[str, Any]
    end: Callable[[AttemptOutcome], None]
    request: Any = None
    started_at: float | None = None
    kill_requested_at: float | None = None
    is_killed: bool = False

    @property
    def has_custom_strategy(self) -> bool:
        """Whether the task may run without a Request."""
        return internals.has_custom_strategy(self.task)

    def fail(self, error: BaseException, *, is_final: bool) -> None:
        """End with an error. If Celery has stored it as final, the job isn't retried."""
        if is_final:
            mark_final_error(self.attempt.context, error)
        if isinstance(error, ProcessDied):
            # Celery gives us no stack, and doesn't say whether this was the child's first task. So
            # the job is never declared a poison pill.
            ending = process_died(self.attempt, error, stack="", is_first=False)
            if not is_final and _got_stop_signal(error):
                ending = uncounted_after_shutdown(self.attempt, ending)
            self.end(ending)
        else:
            self.end(classify(self.attempt, error))

    def wrap_callbacks(self, options: dict[str, Any]) -> dict[str, Any]:
        """Return the options of the pool's ``apply_async``, with callbacks that end the job."""
        self.started_at = monotonic()
        # Only the run knows which mail a retry may leave out, and tells that in its outcome.
        forget_mail(self.attempt.context)
        return options | {
            "callback": partial(self._on_return, options["callback"]),
            "error_callback": partial(self._on_error, options["error_callback"]),
            "timeout_callback": partial(self._on_timeout, options["timeout_callback"]),
        }

    def kill(self, pool: Any, grace: float) -> None:
        """Kill the task if ``grace`` seconds have passed since the first call. Never waits."""
        if self.kill_requested_at is None:
            self.kill_requested_at = monotonic()
        pid = self.request.worker_pid if self.request else None
        if pid and monotonic() - self.kill_requested_at >= grace:
            self.is_killed = True
            # Threads can't be stopped.
            with suppress(NotImplementedError):
                pool.terminate_job(pid, signal.SIGKILL)

    def _on_return(self, callback: Callable[[Any], None], returned: Any) -> None:
        """End the job after its task has returned, and pass the task's result on to Celery.

        ``returned`` is normally the ``RunReport`` of execution.py.
        """
        if not isinstance(returned, RunReport):
            # The thread or greenlet has ended with an exception such as SystemExit.
            self._end_interrupted(ProcessDied("The task exited its thread.", exit_code=1))
        elif returned.outcome is None:
            # The task was revoked and didn't start. The attempt must end even if Celery can't
            # store the revocation.
            try:
                internals.announce_revoked(self.request, was_running=False)
            finally:
                self.end(requeued(self.attempt))
        else:
            self.end(returned.outcome)
            if returned.tracer_result is None:
                # There is nothing for Celery's callback, as when the task couldn't start.
                internals.forget_request(self.request)
            else:
                callback(returned.tracer_result)

    def _on_error(self, callback: Callable[[Any], None], info: Any) -> None:
        """End the job after Celery's pool has passed an error, such as a child that has died."""
        error = internals.unwrap_exception(info)
        death = ProcessDied(str(error), exit_code=1)
        # We have killed the task, or Celery has stopped it in a cold shutdown. Neither is a
        # failure of the task, so skip Celery's callback.
        if self.is_killed or internals.is_cancelled(self.request):
            self._end_interrupted(death)
            return
        if isinstance(error, WorkerLostError) or not isinstance(error, Exception):
            self._end_after_crash(death, partial(callback, info))
            return
        # Celery's callback stores the error as the task's state, unless it raises.
        is_stored = False
        try:
            callback(info)
            is_stored = True
        finally:
            self._end_after_error(error, is_stored=is_stored)

    def _end_after_crash(self, death: ProcessDied, report: Callable[[], None]) -> None:
        """End the job of a child that has died or exited, as Celery decides in ``report``."""
        context = self.attempt.context
        run = TaskRun(self.task, context, self.envelope)
        outcome = None
        try:
            outcome = report_crash(self.attempt, run, self.request, death, report)
        finally:
            if outcome is None:
                self.fail(death, is_final=is_final_error(context, death))
            else:
                self.end(outcome)

    def _end_after_error(self, error: Exception, *, is_stored: bool) -> None:
        """Choose the outcome for any other error of the pool."""
        if isinstance(error, TimeLimitExceeded):
            self._end_timed_out(is_stored=is_stored)
        elif isinstance(error, Terminated):
            # A cold shutdown has terminated the task. If revoke(terminate=True) has instead, the
            # job has ended by now, and this outcome is ignored.
            self.end(requeued(self.attempt))
        else:
            self.fail(error, is_final=is_stored)

    def _on_timeout(self, callback: Callable[..., None], soft: bool, timeout: float) -> None:
        """Pass a time limit on to Celery. Only a hard limit ends the job."""
        is_stored = False
        try:
            callback(soft, timeout)
            is_stored = True
        finally:
            if not soft:
                self._end_timed_out(is_stored=is_stored)

    def _end_timed_out(self, *, is_stored: bool) -> None:
        """End the attempt at its hard time limit. The error isn't final if the task runs again."""
        error = JobTimeout("The task has exceeded its hard time limit.")
        is_retried = JobTimeout in (self.definition.retry_on or ())
        self.fail(error, is_final=is_stored and not is_retried)

    def _end_interrupted(self, death: ProcessDied) -> None:
        """End the attempt of a task that was killed or has exited, without storing its state.

        If the job doesn't run again, running/settling.py stores the task's final state.
        """
        if self.is_killed:
            # We have killed it, because its job is cancelled or its lease is lost.
            self.end(requeued(self.attempt))
            self.request.send_event("task-revoked", terminated=True, signum=None, expired=False)
        elif internals.is_cancelled(self.request):
            # Celery has stopped the task itself, as in a cold shutdown.
            self.end(requeued(self.attempt))
        elif internals.is_terminated(self.request):
            # After revoke(terminate=True), a greenlet dies while Celery is still storing the
            # revocation.
            self.fail(revocation_outcome(has_expired=False), is_final=True)
        else:
            self.fail(death, is_final=False)
        internals.forget_request(self.request)


def _got_stop_signal(death: ProcessDied) -> bool:
    """Return whether a child died of a SIGTERM that also stops the worker, as in a deploy.

    The signal may reach the worker a little later than the child, so this waits for it briefly.
    """
    # Billiard's error has the exit code only in its message.
    if "SIGTERM" not in str(death):
        return False
    deadline = monotonic() + SIGNAL_SPREAD
    while not internals.is_worker_stopping() and monotonic() < deadline:
        sleep(0.01)
    return internals.is_worker_stopping()
