"""Build *endings*: the records of unsuccessful attempts, which decide if the job runs again.

``classify`` turns a handler's exception into an ending. The other public functions cover attempts
that the worker ends itself. The outcome ``RELEASED`` requeues a job without counting the attempt.
That is the ending of a job that this process can't run (a *refusal*), or that isn't to blame.

A *free retry* is any retry that doesn't count as an attempt. ``next_free_retry`` numbers them by
cause, so that they can be limited or slowed down. An ending stores those counts in ``outages``.
"""

from __future__ import annotations

import logging
import traceback
from asyncio import CancelledError
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from inspect import unwrap
from typing import Any, Final

from ....arguments.codec import Typed
from ....conf import LONGEST_DURATION, get_settings
from ....definitions.definition import JobDefinition
from ....definitions.gates.exhaustion import LimitExhausted
from ....definitions.pools import ASYNC
from ....definitions.registry import registry
from ....definitions.retries import (
    Backoff,
    backoff_bounds,
    chosen_delay,
    is_retryable,
    longest_backoff,
)
from ....exceptions import (
    EncryptionKeyMissing,
    JobTimeout,
    MigrationPending,
    NewerPayload,
    PoisonPill,
    ProcessDied,
    StorageUnavailable,
)
from ....handler.context import is_final_error, log_to_store
from ....handler.errors import (
    MAX_MESSAGE,
    MAX_TRACEBACK,
    class_path,
    error_chain,
    error_message_text,
    fingerprint_error,
    fingerprint_refusal,
    format_traceback,
    storable,
)
from ....handler.faults import extended_attempts, find_fault
from ....handler.free_retries import UNBUILT, minimum_retry_delay, next_free_retry
from ....handler.refusals import describe_unbuilt, with_restart_advice
from ....handler.shutdowns import is_caused_by_shutdown, wait_for_stop_signal
from ....handler.stderr import message_without_arguments, with_stderr
from ....outcomes import (
    Cancel,
    Expired,
    Postponed,
    Retry,
    Snooze,
    Suspended,
    find_suspension,
    without_group,
)
from ....schema.gate_names import LIMIT
from ....states import EXPIRED_FINGERPRINT, FAILURES, Outcome
from ....store.finish.finishing import UnsuccessfulEnding
from ....store.migrations import find_missing_migration
from ...attempts import Attempt
from .chunk_failures import isolate_cancellation, isolate_failure
from .default_timeouts import limit_default_timeouts
from .masking import masking_logs
from .reporting import log
from .step_failures import add_handler_frames
from .uncounted_attempts import may_repeat, uncounted_after_shutdown, uncounted_if_outage

#: The delay of a refused job grows by this much with each claim. A process refuses a job if it
#: lacks the code, a key, a migration or the job's files.
_REQUEUE_DELAY: Final = timedelta(seconds=15)
MAX_REQUEUE_DELAY: Final = timedelta(minutes=10)

#: The cause of a free retry after the storage for large arguments has failed.
STORAGE_OUTAGE: Final = "storage"

#: A job that reports its limit as exhausted more than this many times in a row may be the cause
#: itself, like a prompt that exceeds a token limit. It then gets its own growing delay, because
#: each of its reports blocks all the other jobs under that limit.
_USUAL_EXHAUSTIONS: Final = 3
_MAX_EXHAUSTION_DELAY: Final = timedelta(hours=1)


def classify(attempt: Attempt, error: BaseException) -> UnsuccessfulEnding:
    """Return the ending of an attempt whose handler raised ``error``. Never raises.

    Inspecting an exception runs the project's code, such as ``__str__``. If that raises too, the
    attempt is an ordinary failure: it must neither stop the worker nor be retried forever.
    """
    try:
        ending = _ending_if_cancelled(attempt, error)
        if ending is None:
            ending = _classify(attempt, error)
    except BaseException as inspection_error:
        ending = _uninspectable_failure(attempt, inspection_error)
    with suppress(BaseException):
        # Let the kind of job, such as a Celery task, adjust the ending.
        ending = attempt.lifecycle.amend_ending(ending, attempt.context, error)
    stored_log = log_to_store(attempt.context, has_failed=ending.outcome in FAILURES)
    return ending if stored_log is None else replace(ending, log=stored_log)


def _classify(attempt: Attempt, error: BaseException) -> UnsuccessfulEnding:
    """Return the ending for an exception: first the special kinds, then an ordinary failure."""
    job_id, fence_token = attempt.key
    # Unwrap a workflow's suspension or an outcome, which may be in an exception group.
    error = find_suspension(error) or without_group(error)
    match error:
        case LimitExhausted():
            return _ending_for_exhausted_limit(attempt, error)
        case Snooze() | Suspended():
            return _with_step_failure(attempt, _ending_for_snooze(attempt, error), error)
        case Cancel():
            cancellation = UnsuccessfulEnding(
                id=job_id,
                fence_token=fence_token,
                outcome=Outcome.CANCELLED,
                error_class=class_path(error),
                error_message=error_message_text(error),
                fingerprint=EXPIRED_FINGERPRINT if isinstance(error, Expired) else None,
            )
            return isolate_cancellation(attempt, cancellation)
        case EncryptionKeyMissing() | NewerPayload():
            return requeue_for_newer_code(attempt, class_path(error), str(error))
        case StorageUnavailable():
            return _requeue_for_storage(attempt, error)
    ending = _ending_if_not_rebuilt(attempt, error)
    if ending is None:
        ending = isolate_failure(attempt, _ending_for_error(attempt, error), error)
    return limit_default_timeouts(attempt, ending)


def _ending_for_snooze(attempt: Attempt, error: Snooze | Suspended) -> UnsuccessfulEnding:
    job_id, fence_token = attempt.key
    delay = _checked_delay(error.delay)
    ending = UnsuccessfulEnding(
        id=job_id, fence_token=fence_token, outcome=Outcome.SNOOZED, delay=delay
    )
    if isinstance(error, Postponed):
        ending = _with_free_retry(attempt, ending, "postponed")
    return _with_error(ending, error.__cause__)


def _with_step_failure(
    attempt: Attempt, ending: UnsuccessfulEnding, error: BaseException
) -> UnsuccessfulEnding:
    """If a workflow is suspended to retry a step, add that step's error, to report it as usual."""
    retry = attempt.lifecycle.retried_step(attempt.context, error)
    if retry is None or attempt.definition is None:
        return ending
    add_handler_frames(retry.error, error)
    return replace(ending, **_error_fields(attempt, attempt.definition, retry.error))


def _error_fields(
    attempt: Attempt, definition: JobDefinition, error: BaseException
) -> dict[str, Any]:
    """Return the fields of an ending that put a failure in its error group."""
    return {
        "error_class": class_path(error),
        "error_message": message_without_arguments(error),
        "traceback": with_stderr(format_traceback(error), error, attempt.context),
        "fingerprint": _fingerprint(definition, error),
    }


def _with_error(ending: UnsuccessfulEnding, error: BaseException | None) -> UnsuccessfulEnding:
    if error is None:
        return ending
    return replace(ending, error_class=class_path(error), error_message=error_message_text(error))


def _with_free_retry(
    attempt: Attempt, ending: UnsuccessfulEnding, cause: str
) -> UnsuccessfulEnding:
    """Count a free retry, and lengthen its delay if the job has had many."""
    retry = next_free_retry(attempt.context, cause)
    delay = max(ending.delay or timedelta(0), minimum_retry_delay(retry.number))
    return replace(ending, delay=delay, outages=retry.counts)


def _ending_for_exhausted_limit(attempt: Attempt, error: LimitExhausted) -> UnsuccessfulEnding:
    """Return an ending that snoozes the job, and blocks the other jobs under the same limit."""
    job = attempt.job
    name = error.limit_name
    duration = _checked_delay(error.delay)
    # A limit's gate is named after it, with any key after a slash.
    own_gate = next((gate for gate in job.gates if gate.partition("/")[0] == LIMIT + name), None)
    if own_gate is None:
        message = "The job reports limit %r as exhausted. Add it to its limits: id=%s name=%s"
        log(logging.WARNING, message, name, job.id, job.job_name)
    retry = next_free_retry(attempt.context, "exhausted")
    extra_delay = minimum_retry_delay(
        retry.number, after=_USUAL_EXHAUSTIONS, base=duration, cap=_MAX_EXHAUSTION_DELAY
    )
    cause = "" if error.__cause__ is None else f" {error_message_text(error.__cause__)}"
    return UnsuccessfulEnding(
        id=job.id,
        fence_token=job.fence_token,
        outcome=Outcome.SNOOZED,
        # If the job has this limit, it is blocked with the others. Otherwise it needs a delay.
        delay=extra_delay if own_gate else max(extra_delay, duration),
        error_class=None if error.__cause__ is None else class_path(error.__cause__),
        error_message=storable(error_message_text(error) + cause, MAX_MESSAGE),
        traceback=format_traceback(error) if extra_delay else None,
        outages=retry.counts,
        exhausted_gate=own_gate or _find_unkeyed_gate(name),
        exhausted_for=duration,
    )


def _find_unkeyed_gate(name: str) -> str | None:
    """Return the gate of a limit that other jobs declare; None if it is unknown or has keys."""
    for definition in registry:
        for limit in definition.limits:
            if limit.name == name and not (limit.by or limit.per_tenant):
                return limit.gate_of(0, {})
    return None


def _ending_if_cancelled(attempt: Attempt, error: BaseException) -> UnsuccessfulEnding | None:
    """Return the ending of an asyncio task that the worker has cancelled, or else None."""
    if not (isinstance(error, CancelledError) and attempt.pool == ASYNC):
        return None
    if attempt.context.is_cancelled:
        return _classify(attempt, Cancel("The job was cancelled while running."))
    return requeued(attempt) if attempt.context.is_stopping else None


def _ending_for_error(attempt: Attempt, error: BaseException) -> UnsuccessfulEnding:
    """Return the ending of an ordinary error. It counts, unless the job isn't to blame."""
    job_id, fence_token = attempt.key
    if (definition := attempt.definition) is None:
        return UnsuccessfulEnding(id=job_id, fence_token=fence_token, outcome=Outcome.FAILED)
    arguments = attempt.context.arguments
    if isinstance(error, TypeError) and (mismatch := definition.find_argument_error(arguments)):
        return _requeue_until_upcast(attempt, class_path(mismatch), str(mismatch))
    backoff = definition.backoff if isinstance(definition.backoff, Backoff) else None
    may_retry = not is_final_error(attempt.context, error) and is_retryable(
        error, retry_on=definition.retry_on, discard_on=definition.discard_on
    )
    failure = UnsuccessfulEnding(
        id=job_id,
        fence_token=fence_token,
        outcome=Outcome.TIMEOUT if isinstance(error, JobTimeout) else Outcome.FAILED,
        may_retry=may_retry,
        delay=_retry_delay(definition, attempt, error),
        backoff_base=backoff.base if backoff else None,
        backoff_cap=backoff.cap if backoff else None,
        **_error_fields(attempt, definition, error),
        # For emails and events: what is to blame, and an extra attempt if that is a setting.
        fault=find_fault(error),
        max_attempts=extended_attempts(error, max_attempts=attempt.context.max_attempts),
    )
    return _uncounted_if_blameless(attempt, definition, failure, error)


def _uncounted_if_blameless(
    attempt: Attempt, definition: JobDefinition, failure: UnsuccessfulEnding, error: BaseException
) -> UnsuccessfulEnding:
    """Requeue the job if a shutdown, an unapplied migration or a database outage made it fail."""
    # After a shutdown, don't requeue the task of another framework, such as Celery, which has
    # already acted on the error.
    if not attempt.lifecycle.is_external and is_caused_by_shutdown(attempt.handler_context, error):
        return uncounted_after_shutdown(attempt, failure)
    if definition.breaker:
        failure = _with_probe_delay(attempt, definition, failure)
    if isinstance(error, Retry):
        return failure
    if may_repeat(attempt, failure) and (migration := find_missing_migration(error_chain(error))):
        return _requeue_until_migrated(attempt, failure, migration)
    return uncounted_if_outage(attempt, failure, error)


def _requeue_for_storage(attempt: Attempt, error: StorageUnavailable) -> UnsuccessfulEnding:
    """Requeue a job whose arguments are in files that can't be read."""
    log(logging.WARNING, "%s The job is requeued. id=%s", error, attempt.job.id)
    ending = _requeue_refused(attempt, class_path(error), str(error))
    if get_settings().payload_storage is None:
        # No storage has failed: this worker has none. One with newer settings can run the job.
        return ending
    return replace(ending, outages=next_free_retry(attempt.context, STORAGE_OUTAGE).counts)


def _requeue_until_upcast(attempt: Attempt, error_class: str, problem: str) -> UnsuccessfulEnding:
    """Requeue a job whose arguments don't match its handler. None of the handler has run.

    It can run once the code has an ``upcast`` function, which converts old arguments.
    """
    problem = with_restart_advice(problem)
    message = "%s The job is requeued. If the arguments have changed, add upcast. id=%s"
    log(logging.WARNING, message, problem.replace("\n", " "), attempt.job.id)
    return replace(_requeue_refused(attempt, error_class, problem), has_started=False)


def _ending_if_not_rebuilt(attempt: Attempt, error: BaseException) -> UnsuccessfulEnding | None:
    """Return the ending of an attempt whose arguments could not be rebuilt, or None if they were.

    The job is requeued, because a deploy may fix that. But a validator may always reject the
    arguments, so the job is dead once its free retries are used up.
    """
    definition = attempt.definition
    # A Typed is the stored data of an argument that has yet to be rebuilt as an object.
    if definition is None or Typed not in map(type, attempt.context.arguments.values()):
        return None
    job = attempt.job
    problem = describe_unbuilt(error)
    retry = next_free_retry(attempt.context, UNBUILT)
    if not retry.is_allowed:
        return UnsuccessfulEnding(
            id=job.id,
            fence_token=job.fence_token,
            outcome=Outcome.FAILED,
            may_retry=False,
            error_class=class_path(error),
            error_message=storable(problem, MAX_MESSAGE),
            traceback=format_traceback(error),
            fingerprint=_fingerprint(definition, error),
        )
    ending = _requeue_until_upcast(attempt, class_path(error), problem)
    return replace(ending, outages=retry.counts)


def _fingerprint(definition: JobDefinition, error: BaseException) -> str:
    """Return the fingerprint that groups similar errors, and differs between handlers.

    It includes the job's name if the traceback has no frame of the handler.
    """
    code = getattr(unwrap(definition.function), "__code__", None)
    has_frame = any(frame.f_code is code for frame, _ in traceback.walk_tb(error.__traceback__))
    return fingerprint_error(error, "" if has_frame else definition.name)


def _with_probe_delay(
    attempt: Attempt, definition: JobDefinition, failure: UnsuccessfulEnding
) -> UnsuccessfulEnding:
    """Lengthen the delay of a job that keeps failing as a circuit breaker's probe.

    A failed probe doesn't count as an attempt, so the job's usual backoff would never grow.
    """
    retry = next_free_retry(attempt.context, "breaker")
    attempt_number = attempt.context.attempt
    # retry.number counts every failure, because only the database knows which were a probe's.
    failed_probes = retry.number - (attempt_number - 1)
    minimum_delay = minimum_retry_delay(failed_probes)
    usual_delay = failure.delay
    if usual_delay is None:
        usual_delay = longest_backoff(*backoff_bounds(definition.backoff), attempt_number)
    delay = minimum_delay if minimum_delay > usual_delay else failure.delay
    return replace(failure, delay=delay, outages=retry.counts)


def _requeue_until_migrated(
    attempt: Attempt, failure: UnsuccessfulEnding, migration: str
) -> UnsuccessfulEnding:
    """Requeue a job whose query failed while a migration was unapplied.

    The number of such retries is limited, because the error may have another cause.
    """
    retry = next_free_retry(attempt.context, "unmigrated")
    if not retry.is_allowed:
        return failure
    error = MigrationPending(f"A query failed while the migration {migration} was unapplied.")
    log(logging.WARNING, "%s The job is requeued. id=%s", error, attempt.job.id)
    problem = f"{error}\n{failure.error_class}: {failure.error_message}"
    ending = _requeue_refused(attempt, class_path(error), problem)
    return replace(ending, traceback=failure.traceback, outages=retry.counts)


def _retry_delay(
    definition: JobDefinition, attempt: Attempt, error: BaseException
) -> timedelta | None:
    if isinstance(error, Retry) and error.delay is not None:
        return _checked_delay(error.delay)
    with masking_logs(attempt):
        return chosen_delay(definition.backoff, attempt.context.attempt, error)


def _checked_delay(delay: timedelta) -> timedelta:
    """Validate and clamp a delay: a subclass of Retry or Snooze may have skipped our checks."""
    if not isinstance(delay, timedelta):
        raise TypeError(f"delay must be a timedelta, not {delay!r}.")
    return min(max(delay, timedelta(0)), LONGEST_DURATION)


def _uninspectable_failure(
    attempt: Attempt, inspection_error: BaseException
) -> UnsuccessfulEnding:
    """Return the ending of an attempt whose exception raised another one when inspected."""
    job_id, fence_token = attempt.key
    # Bypass attribute lookup, because the class may override __traceback__.
    frames = vars(BaseException)["__traceback__"].__get__(inspection_error)
    return UnsuccessfulEnding(
        id=job_id,
        fence_token=fence_token,
        outcome=Outcome.FAILED,
        error_class=class_path(inspection_error),
        error_message=(
            f"The handler's exception cannot be inspected: {error_message_text(inspection_error)}"
        ),
        traceback=storable("".join(traceback.format_tb(frames)), MAX_TRACEBACK),
    )


def requeued(
    attempt: Attempt, *, delay: timedelta = timedelta(0), error: Exception | None = None
) -> UnsuccessfulEnding:
    """Return an ending that requeues the job without counting the attempt."""
    job_id, fence_token = attempt.key
    ending = UnsuccessfulEnding(
        id=job_id, fence_token=fence_token, outcome=Outcome.RELEASED, delay=delay
    )
    if error is None and not attempt.has_begun:
        # The job was only waiting for a slot.
        return ending
    return _with_free_retry(attempt, _with_error(ending, error), "requeued")


def requeue_for_newer_code(attempt: Attempt, error_class: str, problem: str) -> UnsuccessfulEnding:
    """Requeue a job that needs newer code or settings, as happens during a deploy.

    The attempt is not counted. ``problem`` is a sentence that says what this process lacks.
    """
    problem = with_restart_advice(problem)
    message = "%s The job is requeued for a worker with other code or settings. id=%s"
    log(logging.WARNING, message, problem.replace("\n", " "), attempt.job.id)
    return _requeue_refused(attempt, error_class, problem)


def refusal_delay(claims: int) -> timedelta:
    """Return the backoff of a job that a worker couldn't run, after this many claims."""
    return min(_REQUEUE_DELAY * claims, MAX_REQUEUE_DELAY)


def _requeue_refused(attempt: Attempt, error_class: str, problem: str) -> UnsuccessfulEnding:
    """Requeue a job that this process can't run, with a delay that grows with each claim."""
    return replace(
        requeued(attempt),
        delay=refusal_delay(attempt.job.claims),
        outages=None,
        error_class=error_class,
        error_message=storable(problem, MAX_MESSAGE),
        fingerprint=fingerprint_refusal(error_class, attempt.job.job_name),
        has_started=attempt.has_begun,
    )


def ending_with_stack(attempt: Attempt, error: BaseException, stack: str) -> UnsuccessfulEnding:
    """Return the ending of a handler that was stopped from outside, with its ``stack``.

    The handler didn't raise ``error``, so the stack is stored in place of a traceback.
    """
    return replace(classify(attempt, error), traceback=storable(stack, MAX_TRACEBACK) or None)


def killed_after_cancel(attempt: Attempt, error: ProcessDied) -> UnsuccessfulEnding:
    """Return the ending of an attempt that was killed after a cancellation or a lost lease.

    The attempt is not counted, because the job didn't crash the process. Whatever the ending, the
    database records a cancelled job as cancelled and rejects the outcome of a lost attempt.
    """
    return requeued(attempt, error=error)


def process_died(
    attempt: Attempt, error: ProcessDied, stack: str, *, is_first: bool
) -> UnsuccessfulEnding:
    """Return the ending of an attempt whose process died. It counts, and the job is retried.

    But a job that was already suspected of crashing processes, and has now crashed a fresh one on
    its own, is a poison pill and is dead. A process that died from a shutdown's signal hasn't
    crashed, so its attempt is not counted.

    Args:
        stack: The stack that the process wrote when it crashed. May be empty.
        is_first: Whether this was the process's first job, so no other job can be the cause.
    """
    wait_for_stop_signal(attempt.context, error)
    ending = replace(ending_with_stack(attempt, error, stack), outcome=Outcome.LOST)
    if is_caused_by_shutdown(attempt.context, error) and not is_final_error(
        attempt.context, error
    ):
        return uncounted_after_shutdown(attempt, ending)
    if not (attempt.is_suspect and is_first):
        return ending
    pill = PoisonPill(
        f"Poison pill: the job has crashed a third process, this time running alone. {error}"
    )
    return replace(
        ending,
        may_retry=False,
        error_class=class_path(pill),
        error_message=error_message_text(pill),
    )
