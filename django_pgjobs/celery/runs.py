"""The start and the end of a task's run, which are the same in our worker and in Celery's.

If a task fails, its exception is raised again here, so that its job is dead. The exception is
marked as final, which tells the worker not to retry, and that Celery has already reported the
failure. running/settling.py reports the ends that Celery doesn't see, such as a crash.

``self.retry()`` and ``self.replace()`` send a message and then raise, which would roll back that
message inside ``atomic()``. So the message is *held back*, and ``finish`` deals with it after the
task has ended.

To *acknowledge* a task makes the current attempt its job's only one. As in Celery, a task without
``acks_late`` then doesn't run again after a crash.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache, partial, wraps
from typing import Any, Final, NoReturn

from celery import Task, signals, states
from celery.backends.base import DisabledBackend
from celery.exceptions import Ignore, MaxRetriesExceededError, Reject, Retry
from django.db import Error, connections

from ..conf import LONGEST_DURATION
from ..handler.context import JobContext, mark_final_error
from ..handler.persistence import is_in_transaction, retry_through_outage, retry_write
from ..outcomes import ERRORS_AND_OUTCOMES, Cancel, Expired, Postponed
from ..sentry.marks import IS_EXPECTED
from ..store.celery.tasks import (
    ClaimedTask,
    TaskState,
    acknowledge_task,
    check_task,
    save_retry,
    withdraw_retry,
)
from .bookkeeping import connection_outside_transaction, note_body_ended
from .broker.sending import MAX_ATTEMPTS, OutgoingMessage
from .connections import kept_connection
from .messages import read_stamp_hashes
from .outcomes import IS_IN_THROWS, Continuation

logger: Final = logging.getLogger("django_pgjobs.worker")

#: The delay of a task that could not start because the database didn't answer.
_AFTER_OUTAGE: Final = timedelta(seconds=2)

#: The argument of the ``Ignore`` that ``self.replace()`` raises.
_REPLACED: Final = "Replaced by new task"

current_run: Final[ContextVar[TaskRun | None]] = ContextVar("pgjobs_celery_run", default=None)


class IgnoredInChord(Exception):
    """A member of a chord has raised ``Ignore``. Its job is dead, so that it can be redriven."""


class IgnoredFailure(Exception):
    """A task has stored the state ``FAILURE`` itself, and has then raised ``Ignore``."""


@dataclass(slots=True)
class _HeldRetry:
    """The message of ``self.retry()``, from that call until the task in ``context`` has ended.

    Only then is it known whether the retry continues the task's job or needs one of its own. A
    broker would have the message at once, so meanwhile it is saved in the job's row, encoded as
    ``payload``. If the attempt is cut short by a crash, a time limit or a shutdown, the job
    continues with that message.
    """

    context: JobContext
    outgoing: OutgoingMessage
    payload: str
    #: The job's own payload, once the retry has taken its place.
    _original_payload: str | None = None

    def save(self) -> None:
        """Save the retry in the job's row, so that it survives a crash.

        An outage is only logged, because the retry is stored again when the task ends.
        """
        if self._original_payload is not None:
            return
        context = self.context
        try:
            with connection_outside_transaction(context.database) as connection:
                self._original_payload = save_retry(
                    connection, context.id, context._fence_token, self.payload, self._delay
                )
        except Error as error:
            logger.warning("A retry is not saved until its task ends: id=%s %s", context.id, error)

    def continue_job(self, error: Retry) -> NoReturn:
        """Raise the outcome with which the task's job becomes the retry."""
        cause = error.exc if isinstance(error.exc, BaseException) else error
        raise Continuation(
            self._delay, error=cause, payload=self.payload, max_attempts=MAX_ATTEMPTS
        )

    def send(self) -> None:
        """Send the retry as a new job.

        If the lease is lost, the task's job continues with the saved retry, so nothing is sent.
        """
        if self._original_payload is not None:
            is_withdrawn = retry_through_outage(
                self.context, partial(self._withdraw, self._original_payload)
            )
            if not is_withdrawn:
                return
        self.outgoing.send()

    def _withdraw(self, original_payload: str) -> bool:
        """Undo ``save``. Return False if the lease is lost."""
        context = self.context
        with connection_outside_transaction(context.database) as connection:
            return withdraw_retry(connection, context.id, context._fence_token, original_payload)

    @property
    def _delay(self) -> timedelta:
        now = datetime.now(UTC)
        return min(max((self.outgoing.eta or now) - now, timedelta(0)), LONGEST_DURATION)


class TaskRun:
    """One run of a message, whose ``envelope`` is all of it but the body."""

    def __init__(self, task: Any, context: JobContext, envelope: dict[str, Any]) -> None:
        self.task = task
        self.context = context
        self.envelope = envelope
        self.retry: _HeldRetry | None = None
        # The signature that self.replace() has passed, if it is held back.
        self.replacement: Any = None
        self.error: BaseException | None = None
        self.is_encrypted = bool(context._encrypted_payload)  # noqa: SLF001
        # Whether the task has raised Reject(requeue=True).
        self.is_requeued = False
        # Whether the task has sent a message with its own id.
        self.has_resent_itself = False
        # Why the job is dead although the task has raised Ignore, if it is.
        self.ignored_error: IgnoredInChord | IgnoredFailure | None = None

    def start(self, *, is_dry_run: bool = False) -> TaskState:
        """Return whether the task was revoked or redriven. Raise the outcome if it can't run.

        Also acknowledge the task, unless it has ``acks_late`` or this is a dry run.
        """
        context = self.context
        headers = self.envelope["headers"]
        task = ClaimedTask(
            context.id, context._fence_token, str(headers["id"]), read_stamp_hashes(headers)
        )
        statement = check_task if is_dry_run or self.task.acks_late else acknowledge_task
        try:
            # If the connection fails, try once more without a pause.
            state = retry_write(lambda: statement(kept_connection(context.database), task), [0.0])
        except Error as error:
            logger.warning("A task could not start and is requeued: id=%s %s", context.id, error)
            raise Postponed(_AFTER_OUTAGE) from error
        # None means that the lease is lost.
        if state is None or state.is_cancelled:
            # If the lease is lost, the database rejects this outcome.
            raise Cancel("The task was cancelled before it started.")
        return state

    @contextmanager
    def as_current(self) -> Iterator[None]:
        """Hold back the retry or the replacement that the task sends in the block."""
        token = current_run.set(self)
        try:
            yield
        finally:
            current_run.reset(token)

    @contextmanager
    def protecting_retry(self) -> Iterator[None]:
        """Keep the task's retry even if a Celery callback or the result backend raises."""
        try:
            yield
        except ERRORS_AND_OUTCOMES as error:
            if self.retry is None:
                raise
            if isinstance(error, Retry):
                # From a callback such as on_failure().
                self.error = error
            else:
                logger.exception("Celery could not report a task's retry: id=%s", self.context.id)
                self.error = Retry(exc=error)

    def save_retry(self) -> None:
        """Make the retry that is held back, if any, survive a crash."""
        if self.retry is not None:
            self.retry.save()

    def finish(self) -> None:
        """Send what was held back, and raise the job's outcome unless it is a success."""
        error = self.error
        if self.replacement is not None:
            self.replacement.delay()
        if (retry := self.retry) is not None:
            # A retry with the same queue and priority continues this job: continue_job() raises.
            priority = self.envelope["properties"].get("priority") or 0
            is_same_queue = retry.outgoing.queue in {self.envelope["queue"], self.context.queue}
            if isinstance(error, Retry) and is_same_queue and retry.outgoing.priority == priority:
                retry.continue_job(error)
            # The retry has another queue or priority, or the task kept running, as it does after
            # retry(throw=False).
            retry.send()
        if self.is_requeued:
            raise Postponed(0) from error
        error = self.ignored_error or error
        if error is not None and not isinstance(error, Ignore | Retry):
            # Mark an error that the task declares in ``throws``. Like a Reject, it is expected:
            # the job is dead, but Sentry gets no event.
            is_in_throws = isinstance(error, self.task.throws or ())
            vars(error)[IS_IN_THROWS] = is_in_throws
            if is_in_throws or isinstance(error, Reject):
                vars(error)[IS_EXPECTED] = True
            raise_final_error(self.context, error)


def end_body(has_returned: bool) -> None:
    """Called in a worker when the task's own function has ended, before Celery stores a state."""
    note_body_ended()
    run = current_run.get()
    # Send the message of retry(throw=False) now. Once the task's success is stored, a crash
    # completes its job, and would lose a retry that is still held back.
    if has_returned and run is not None and run.retry is not None:
        run.retry.send()
        run.retry = None


def _judge_ignore(task: Any, task_id: str, retval: Any = None, **_: Any) -> None:
    """Notice an ``Ignore`` that leaves the task's chord stuck, or that follows a failure."""
    run = current_run.get()
    if run is None or not isinstance(retval, Ignore) or retval.args == (_REPLACED,):
        return
    # Nothing has ended if the task runs again, or was only called in place with apply().
    if run.has_resent_itself or task.request.is_eager:
        return
    if _leaves_chord_stuck(task, task_id):
        message = "The chord's body can't run until this task returns a result."
        run.ignored_error = IgnoredInChord(message)
    elif _has_stored_failure(task, task_id):
        run.ignored_error = IgnoredFailure("The task has stored FAILURE, and raised Ignore.")


def _leaves_chord_stuck(task: Any, task_id: str) -> bool:
    request = task.request
    # A chord waits for the task if that is its member, or comes before a member in a chain.
    later_chords = (step.get("options", {}).get("chord") for step in request.chain or ())
    if not (request.chord or any(later_chords)):
        return False
    # The task may have called the backend itself. Only ours can tell that for certain.
    if hasattr(task.backend, "is_awaited_by_chord"):
        return bool(task.backend.is_awaited_by_chord(request))
    return task.backend.get_state(task_id) not in states.READY_STATES


def _has_stored_failure(task: Any, task_id: str) -> bool:
    if isinstance(task.backend, DisabledBackend):
        return False
    try:
        return bool(task.backend.get_state(task_id) == states.FAILURE)
    except ValueError:
        # Celery can't read a failure whose ``meta`` doesn't describe an exception.
        return True


signals.task_postrun.connect(_judge_ignore)


def raise_final_error(context: JobContext, error: BaseException) -> NoReturn:
    """End the job with an error that Celery has already reported."""
    mark_final_error(context, error)
    raise error


def revocation_outcome(*, has_expired: bool) -> Cancel:
    """Return the outcome of a task that Celery has reported as revoked."""
    return Expired("The task expired.") if has_expired else Cancel("The task was revoked.")


def hold_retry(outgoing: OutgoingMessage) -> bool:
    """Hold back a message if it is the running task's own retry, and return whether it is.

    It is kept until the task has ended. If it were enqueued now, inside ``atomic()``, the
    exception that ``retry()`` raises would roll back the new job.
    """
    run = current_run.get()
    headers = outgoing.headers
    if run is None or run.retry is not None:
        return False
    running = run.envelope["headers"]
    run.has_resent_itself |= headers["id"] == running["id"]
    # A task that was sent under a second name retries under its own.
    if (headers["id"], headers["task"]) != (running["id"], run.task.name):
        return False
    # A retry also has a higher retry count. That tells it from self.replace(), which keeps the id.
    if (headers.get("retries") or 0) <= (running.get("retries") or 0):
        return False
    # Keep the job's name in the message, because encrypted arguments can only be decrypted under
    # the name that they were encrypted with.
    headers["task"] = running["task"]
    # Encode it now, so that the task learns of an error.
    job = outgoing.to_job(tenant=run.context.tenant_id, claims=run.context.claims)
    run.retry = _HeldRetry(run.context, outgoing, job.payload)
    return True


@cache
def patch_tasks() -> None:
    """Wrap two methods of Celery's ``Task``. Outside a job, they behave as before."""
    _hold_replacements()
    _wrap_retry()


def _wrap_retry() -> None:
    """Save each retry, and keep encrypted arguments out of the error that follows the last."""
    retry = Task.retry

    @wraps(retry)
    def retry_in_job(task: Any, /, *args: Any, **kwargs: Any) -> Any:
        if (run := current_run.get()) is None:
            return retry(task, *args, **kwargs)
        try:
            unraised = retry(task, *args, **kwargs)
        except Retry:
            run.save_retry()
            raise
        except MaxRetriesExceededError as error:
            if run.is_encrypted:
                error.args = (f"Can't retry {task.name}[{task.request.id}]",)
            raise
        # With throw=False the task keeps running. If it has acks_late, a crash must repeat this
        # run, which calls retry() again, so the retry isn't saved.
        if not run.task.acks_late:
            run.save_retry()
        return unraised

    Task.retry = retry_in_job


def _hold_replacements() -> None:
    """Hold back ``self.replace()`` like a retry, because it also sends a task and then raises."""
    on_replace = Task.on_replace

    @wraps(on_replace)
    def hold(task: Any, sig: Any) -> Any:
        run = current_run.get()
        in_transaction = any(map(is_in_transaction, connections.all(initialized_only=True)))
        if run is None or task.request.is_eager or not in_transaction:
            return on_replace(task, sig)
        run.replacement = sig
        raise Ignore(_REPLACED)

    Task.on_replace = hold
