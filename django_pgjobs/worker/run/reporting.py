"""Report an attempt: write its log line and send its signals. Never raises.

The line is logged directly and not by a signal receiver, because sending a signal costs as much as
all the other overhead of a small job.

``send_robust`` catches every ``Exception`` from a receiver, but not SystemExit and the like, nor
an exception that a log handler raises while the error is logged. Those are caught here, because
they must not kill a worker thread or lose an outcome.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from typing import Any, Final

from django.dispatch import Signal

from ... import signals
from ...conf import get_settings
from ...definitions.arguments.encryption import has_encrypted
from ...definitions.attempts.context import JobContext, mark_cancelled
from ...definitions.definition import JobDefinition
from ...outcomes import Retry
from ...sentry import capture_loss, find_reporter
from ...sentry.marks import IS_REPORTED
from ...states import JobStatus, Outcome
from ...store.execute import WorkerId
from ...store.finish import Ending
from ...store.maintenance.upkeep import ReapedAttempt
from ..attempts import Attempt
from ..watchdog import run_aside

logger = logging.getLogger("django_pgjobs.worker")

_EXPECTED: Final = frozenset(
    {Outcome.COMPLETED, Outcome.SNOOZED, Outcome.CANCELLED, Outcome.RELEASED}
)
_REQUEUED: Final = frozenset({Outcome.SNOOZED, Outcome.RELEASED})
#: The outcomes that count as a failed attempt.
FAILURES: Final = frozenset({Outcome.FAILED, Outcome.TIMEOUT, Outcome.LOST})

_NO_SCOPE: Final = nullcontext()
_SENTRY_FAILED: Final = "Reporting to Sentry failed"


@dataclass(slots=True)
class AttemptEnd:
    """How an attempt ended, for the log line and for signal receivers.

    Attributes:
        ending: None for a success.
        error: The handler's exception, if it raised one.
        duration: How long the handler took, in seconds.
    """

    definition: JobDefinition
    context: JobContext
    ending: Ending | None
    error: BaseException | None
    duration: float

    @property
    def outcome(self) -> Outcome:
        """The outcome of the attempt."""
        return Outcome.COMPLETED if self.ending is None else self.ending.outcome

    @property
    def will_retry(self) -> bool:
        """Whether there will be another attempt, unless the job is cancelled first."""
        if self.ending is None or self.outcome is Outcome.CANCELLED:
            return False
        is_last = self.context.attempt >= self.context.max_attempts
        return self.outcome in _REQUEUED or (self.ending.may_retry and not is_last)

    @property
    def is_death(self) -> bool:
        """Whether the job is dead after this attempt."""
        return self.outcome in FAILURES and not self.will_retry

    @property
    def is_expected(self) -> bool:
        """Whether the handler chose this outcome or wasn't at fault, so it needs no attention."""
        return self.outcome in _EXPECTED or (self.has_asked_to_retry and self.will_retry)

    @property
    def has_asked_to_retry(self) -> bool:
        """Whether the handler raised Retry."""
        # isinstance() would read the error's __class__, which the project can override.
        return issubclass(type(self.error), Retry)


def is_success_observed() -> bool:
    """Return whether a success would reach a log handler, a signal receiver or Sentry."""
    return bool(
        signals.job_finished.receivers or logger.isEnabledFor(logging.INFO) or find_reporter()
    )


def sentry_scope(definition: JobDefinition, attempt: Attempt) -> AbstractContextManager[None]:
    """Return the Sentry scope of an attempt, which also covers its signals and its log line."""
    return _NO_SCOPE if find_reporter() is None else _sentry_scope(definition, attempt)


@contextmanager
def _sentry_scope(definition: JobDefinition, attempt: Attempt) -> Iterator[None]:
    encrypts = get_settings().encrypt if definition.encrypt is None else definition.encrypt
    # The payload may be encrypted although this code no longer asks for that.
    is_private = bool(encrypts) or any(has_encrypted(one.job.payload) for one in attempt.together)
    contexts = [one.context for one in attempt.together]
    stack = ExitStack()
    with errors_logged(_SENTRY_FAILED):
        if reporter := find_reporter():
            stack.enter_context(reporter.attempt(contexts, is_private=is_private))
    try:
        yield
    finally:
        with errors_logged(_SENTRY_FAILED):
            stack.close()


def report(end: AttemptEnd) -> None:
    """Log how an attempt ended and send its signals."""
    _log(end)
    for signal, named in _signals(end):
        send(signal, end.definition, **named)


async def areport(end: AttemptEnd) -> None:
    """Like ``report``, in an event loop. Ignores cancellation: the outcome is already decided."""
    _log(end)
    for signal, named in _signals(end):
        with suppress(asyncio.CancelledError):
            await asend(signal, end.definition, **named)


def _signals(end: AttemptEnd) -> list[tuple[Signal, dict[str, Any]]]:
    """Return the signals that have receivers, with their arguments."""
    found: list[tuple[Signal, dict[str, Any]]] = []
    if not (signals.job_finished.receivers or signals.job_failed.receivers):
        return found
    named = {
        "context": end.context,
        "outcome": end.outcome,
        "error": end.error,
        "duration": end.duration,
        "will_retry": end.will_retry,
    }
    if signals.job_finished.receivers:
        found.append((signals.job_finished, named))
    if end.outcome in FAILURES and not end.is_expected and signals.job_failed.receivers:
        found.append((signals.job_failed, named))
    return found


def _log(end: AttemptEnd) -> None:
    """Log the attempt's one line, with a traceback after an error. Never logs the arguments."""
    outcome = end.outcome
    reported = _tell_sentry(end)
    level = logging.INFO if end.is_expected else logging.ERROR if end.is_death else logging.WARNING
    if not logger.isEnabledFor(level):
        return
    context = end.context
    log(
        level,
        "job %s: id=%s name=%s attempt=%s/%s queue=%s tenant=%s duration_ms=%.1f worker=%s",
        outcome.value,
        context.id,
        context.name,
        context.attempt,
        context.max_attempts,
        context.queue,
        context.tenant_id,
        end.duration * 1000,
        context.worker_id,
        exc_info=None if end.is_expected or end.has_asked_to_retry else end.error,
        extra={
            "job_id": context.id,
            "job_name": context.name,
            "attempt": context.attempt,
            "queue": context.queue,
            "worker_id": context.worker_id,
            "outcome": outcome.value,
            **reported,
        },
    )


def _tell_sentry(end: AttemptEnd) -> dict[str, bool]:
    """Report the end of an attempt to Sentry. Return the ``extra`` of its log line."""
    if reporter := find_reporter():
        with errors_logged(_SENTRY_FAILED):
            reporter.note_end(
                end.context,
                end.error,
                has_failed=end.outcome in FAILURES,
                is_last=not end.will_retry,
            )
            return {IS_REPORTED: True} if end.is_death else {}
    return {}


_RAISED: Final = "A signal receiver raised an error that is not a subclass of Exception"


def send(signal: Signal, sender: object, **named: Any) -> None:
    """Call the receivers of a signal. Never raises."""
    if not signal.receivers:
        return
    with errors_logged(_RAISED):
        signal.send_robust(sender, **named)


def report_interrupted(attempt: Attempt, worker_id: WorkerId) -> None:
    """Report a job with max_attempts=1 that was interrupted, and so is not requeued."""
    job, status = attempt.job, JobStatus.DEAD
    log(
        logging.ERROR,
        "A job with max_attempts=1 was interrupted and will not run again. id=%s name=%s",
        job.id,
        job.job_name,
        extra=_capture_loss(attempt, "it was interrupted"),
    )
    lost = ReapedAttempt(job.id, job.job_name, job.queue_name, worker_id, job.attempt, status)
    signals.attempt_lost.send_robust(None, attempt=lost)


def report_abandoned(attempt: Attempt, ending: Ending) -> None:
    """Report the death of a job whose handler is stuck, and so can't report it."""
    job, cause = attempt.job, "its handler was abandoned"
    if not (ending.may_retry and attempt.context.attempt < job.max_attempts):
        extra = _capture_loss(attempt, cause)
        log(logging.ERROR, "job dead: %s. id=%s name=%s", cause, job.id, job.job_name, extra=extra)


def _capture_loss(attempt: Attempt, cause: str) -> dict[str, bool]:
    with errors_logged(_SENTRY_FAILED):
        return capture_loss(attempt.job.id, attempt.job.job_name, attempt.job.queue_name, cause)
    return {}


def cancel_lost(attempt: Attempt) -> None:
    """Mark an attempt whose lease this worker has lost as cancelled, and send ``lease_lost``."""
    if (end_leftovers := attempt.end_leftovers) is not None:
        attempt.end_leftovers = None
        run_aside(end_leftovers, attempt.running)
    if attempt.is_lost:
        return
    attempt.is_lost = True
    mark_cancelled(attempt.context)
    send(signals.lease_lost, Attempt, job_id=attempt.job.id, fence_token=attempt.job.fence_token)


async def asend(signal: Signal, sender: object, **named: Any) -> None:
    """Like ``send``, but lets CancelledError through. Sync receivers run in a thread."""
    with errors_logged(_RAISED, but=(asyncio.CancelledError, GeneratorExit)):
        await signal.asend_robust(sender, **named)


@contextmanager
def errors_logged(message: str, *, but: tuple[type[BaseException], ...] = ()) -> Iterator[None]:
    """Log and suppress everything that the block raises, except for the types in ``but``."""
    try:
        yield
    except but:
        raise
    except BaseException:
        log(logging.ERROR, message, exc_info=True)


def log(level: int, message: str, *args: object, **options: Any) -> None:
    """Like ``Logger.log``, but never raises, even if a log handler does."""
    with suppress(BaseException):
        logger.log(level, message, *args, stacklevel=2, **options)


def log_aside(level: int, message: str, *args: object) -> None:
    """Like ``log``, but wait only a second: a handler may hold one of logging's locks."""
    run_aside(log, level, message, *args, within=1.0)
