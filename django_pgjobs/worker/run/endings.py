"""Endings: how an attempt that did not succeed is recorded, and so whether its job runs again."""

from __future__ import annotations

import logging
import traceback
from dataclasses import replace
from datetime import timedelta
from typing import Final

from ...conf import LONGEST_DURATION
from ...definitions.attempts.errors import (
    MAX_MESSAGE,
    MAX_TRACEBACK,
    NEEDS_NEWER_CODE,
    class_path,
    fingerprint_of,
    message_of,
    storable,
    traceback_of,
)
from ...definitions.definition import JobDefinition
from ...definitions.retries import Backoff, chosen_delay, may_succeed
from ...exceptions import (
    EncryptionKeyMissing,
    JobInterrupted,
    JobTimeout,
    NewerPayload,
    PoisonPill,
    ProcessDied,
    StorageUnavailable,
)
from ...outcomes import Cancel, Retry, Snooze
from ...states import Outcome
from ...store.finish import AttemptOutcome, Ending
from ..attempts import Attempt
from .reporting import FAILURES, log

#: A job that this process cannot run, for want of code or of its files, is released: with
#: this delay at first, then less and less often.
_RELEASE_DELAY: Final = timedelta(seconds=15)
_RELEASE_DELAY_AT_MOST: Final = timedelta(minutes=10)


def classify(definition: JobDefinition, attempt: Attempt, error: BaseException) -> Ending:
    """Return the ending of an attempt whose handler raised ``error``. Never raises.

    The class of an exception is the project's code, too. If that raises, the attempt has failed
    like any other: it must neither end the worker nor come back for ever.
    """
    try:
        is_too_late = attempt.has_ended and isinstance(error, JobInterrupted)
        ending = released(attempt) if is_too_late else _classify(definition, attempt, error)
    except BaseException as failure:
        ending = _unexaminable(attempt, failure)
    kept = attempt.context.log
    if kept is None:
        return ending
    return replace(ending, log=kept.text(has_failed=ending.outcome in FAILURES))


def _classify(definition: JobDefinition, attempt: Attempt, error: BaseException) -> Ending:
    job_id, fence_token = attempt.key
    match error:
        case Snooze():
            return Ending(
                id=job_id,
                fence_token=fence_token,
                outcome=Outcome.SNOOZED,
                delay=_checked(error.delay),
            )
        case Cancel():
            return Ending(
                id=job_id,
                fence_token=fence_token,
                outcome=Outcome.CANCELLED,
                error_class=class_path(error),
                error_message=message_of(error),
            )
        case EncryptionKeyMissing() | NewerPayload():
            return for_newer_code(attempt, class_path(error), str(error))
        case StorageUnavailable():
            log(logging.WARNING, "%s The job is released. id=%s", error, job_id)
            return _postponed(attempt, class_path(error), str(error))
    if isinstance(error, TypeError):
        refusal = definition.refusal_of(attempt.context.arguments)
        if refusal is not None:
            # The call has failed before the first line of the handler.
            ending = for_newer_code(attempt, class_path(refusal), str(refusal))
            return replace(ending, has_started=False)
    backoff = definition.backoff if isinstance(definition.backoff, Backoff) else None
    return Ending(
        id=job_id,
        fence_token=fence_token,
        outcome=Outcome.TIMEOUT if isinstance(error, JobTimeout) else Outcome.FAILED,
        may_retry=not attempt.context.is_final(error)
        and may_succeed(error, retry_on=definition.retry_on, discard_on=definition.discard_on),
        delay=_delay(definition, attempt, error),
        backoff_base=backoff.base if backoff else None,
        backoff_cap=backoff.cap if backoff else None,
        error_class=class_path(error),
        error_message=message_of(error),
        traceback=traceback_of(error),
        fingerprint=fingerprint_of(error),
    )


def _delay(definition: JobDefinition, attempt: Attempt, error: BaseException) -> timedelta | None:
    if isinstance(error, Retry) and error.delay is not None:
        return _checked(error.delay)
    return chosen_delay(definition.backoff, attempt.job.attempt, error)


def _checked(delay: timedelta) -> timedelta:
    """Return a valid delay, also where a subclass has set it without our checks.

    Raises:
        TypeError: it is no duration.
    """
    if not isinstance(delay, timedelta):
        raise TypeError(f"delay must be a timedelta, not {delay!r}.")
    return min(max(delay, timedelta(0)), LONGEST_DURATION)


def _unexaminable(attempt: Attempt, failure: BaseException) -> Ending:
    """Return the ending of an attempt whose error raises ``failure`` when it is examined."""
    job_id, fence_token = attempt.key
    # Not as an attribute: a class may have replaced it.
    frames = vars(BaseException)["__traceback__"].__get__(failure)
    return Ending(
        id=job_id,
        fence_token=fence_token,
        outcome=Outcome.FAILED,
        error_class=class_path(failure),
        error_message=f"The handler's exception cannot be examined: {message_of(failure)}",
        traceback=storable("".join(traceback.format_tb(frames)), MAX_TRACEBACK),
    )


def released(attempt: Attempt, *, delay: timedelta = timedelta(0)) -> Ending:
    """Return the ending of an attempt that is released, not counted."""
    job_id, fence_token = attempt.key
    return Ending(id=job_id, fence_token=fence_token, outcome=Outcome.RELEASED, delay=delay)


def settled(attempt: Attempt, ending: Ending) -> Ending:
    """Return an ending as it is recorded. A job that must not run twice is not requeued."""
    if ending.outcome is not Outcome.RELEASED:
        return ending
    if not (ending.has_started and attempt.has_begun):
        return replace(ending, has_started=False)
    if attempt.job.max_attempts > 1:
        return ending
    cause = ending.error_message or "Its worker stopped, or could not record its error."
    error = JobInterrupted(
        "The job was interrupted after it had started, and has max_attempts=1, so it is not run "
        f"again. Check what it has done before you redrive it. {cause}"
    )
    return replace(
        ending,
        outcome=Outcome.LOST,
        may_retry=False,
        error_class=class_path(error),
        error_message=message_of(error),
        fingerprint=fingerprint_of(error),
    )


def is_interrupted(outcome: AttemptOutcome) -> bool:
    """Return whether ``settled`` has turned a release into this outcome."""
    return isinstance(outcome, Ending) and outcome.error_class == class_path(JobInterrupted())


def for_newer_code(attempt: Attempt, error_class: str, problem: str) -> Ending:
    """Return the ending of an attempt that only other code or settings can run, after a deploy.

    It does not count.

    Args:
        attempt: that this process could not run.
        error_class: to record.
        problem: what is missing here, in a sentence.
    """
    log(
        logging.WARNING,
        "%s The job is released for newer code. id=%s",
        problem,
        attempt.job.id,
    )
    return _postponed(attempt, error_class, problem)


def _postponed(attempt: Attempt, error_class: str, problem: str) -> Ending:
    delay = min(_RELEASE_DELAY * attempt.job.claims, _RELEASE_DELAY_AT_MOST)
    return replace(
        released(attempt, delay=delay),
        error_class=error_class,
        error_message=storable(problem, MAX_MESSAGE),
        fingerprint=NEEDS_NEWER_CODE,
        has_started=attempt.has_begun,
    )


def overdue(
    definition: JobDefinition,
    attempt: Attempt,
    stack: str,
    *,
    what: str = "went on after its timeout",
) -> Ending:
    """Return the ending of an attempt whose handler did not end and was written off.

    Args:
        definition: of the job.
        attempt: whose thread or task was written off.
        stack: of that thread or task.
        what: the handler's fault, to complete "The handler …".
    """
    error = JobTimeout(
        f"The handler {what} and was written off: it may still run. The traceback shows the call "
        "that cannot be interrupted."
    )
    return replace(classify(definition, attempt, error), traceback=storable(stack, MAX_TRACEBACK))


def killed_at_timeout(
    definition: JobDefinition, attempt: Attempt, error: JobTimeout, stack: str
) -> Ending:
    """Return the ending of an attempt whose process was killed after its timeout.

    Args:
        definition: of the job.
        attempt: that ran in it.
        error: to record.
        stack: that the process wrote before it was killed.
    """
    return replace(
        classify(definition, attempt, error),
        traceback=storable(stack, MAX_TRACEBACK) if stack else None,
    )


def unwanted(attempt: Attempt, error: ProcessDied) -> Ending:
    """Return the ending of an attempt whose process was killed because it was cancelled or lost.

    It does not count: the job has not killed its process. A cancelled job ends as cancelled, and a
    lost attempt is refused, whatever ending is given.

    Args:
        attempt: that ran in the process.
        error: how the process ended.
    """
    return replace(
        released(attempt), error_class=class_path(error), error_message=message_of(error)
    )


def lost(
    definition: JobDefinition | None,
    attempt: Attempt,
    error: ProcessDied,
    stack: str,
    *,
    is_first: bool = True,
) -> Ending:
    """Return the ending of an attempt whose process died. It counts, and the job is retried.

    A suspect that has killed its process is a poison pill, and dead.

    Args:
        definition: of the job; None if this process has none.
        attempt: that ran in it.
        error: how it died.
        stack: that it wrote while it crashed; may be empty.
        is_first: no job has run there before, which might have left the cause behind.
    """
    job_id, fence_token = attempt.key
    ending = (
        classify(definition, attempt, error)
        if definition is not None
        else Ending(id=job_id, fence_token=fence_token, outcome=Outcome.LOST)
    )
    ending = replace(
        ending,
        outcome=Outcome.LOST,
        traceback=storable(stack, MAX_TRACEBACK) if stack else None,
    )
    if not (attempt.is_suspect and is_first):
        return ending
    pill = PoisonPill(
        f"A poison pill: it has killed a third process, in which it ran alone. {error}"
    )
    return replace(
        ending, may_retry=False, error_class=class_path(pill), error_message=message_of(pill)
    )
