"""Log each attempt in one line, and send its signals. Never raises.

The line is not written by a receiver of the signal: sending a signal takes as long as all other
overhead of a small job.

Signals catch every ``Exception`` of their receivers. That leaves SystemExit and its like, and the
exceptions of a log handler while an error is logged. Neither may end a thread of the worker, or
lose an outcome.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final

from django.dispatch import Signal

from ... import signals
from ...definitions.attempts.context import JobContext
from ...definitions.definition import JobDefinition
from ...outcomes import Retry
from ...states import JobStatus, Outcome
from ...store.execute import WorkerId
from ...store.finish import Ending
from ...store.maintenance.upkeep import ReapedAttempt
from ..attempts import Attempt

logger = logging.getLogger("django_pgjobs.worker")

_EXPECTED: Final = frozenset(
    {Outcome.COMPLETED, Outcome.SNOOZED, Outcome.CANCELLED, Outcome.RELEASED}
)
_REQUEUED: Final = frozenset({Outcome.SNOOZED, Outcome.RELEASED})
#: Outcomes by which an attempt has failed.
FAILURES: Final = frozenset({Outcome.FAILED, Outcome.TIMEOUT, Outcome.LOST})


@dataclass(slots=True)
class AttemptEnd:
    """How an attempt ended, for the log and for receivers of signals.

    Attributes:
        definition: of the job.
        context: of the attempt.
        ending: the one that is written for it; None for a success.
        error: the handler's exception, if it raised one.
        duration: seconds that the handler took.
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
        """Whether another attempt follows this one, unless the job is cancelled."""
        if self.ending is None or self.outcome is Outcome.CANCELLED:
            return False
        is_last = self.context.attempt >= self.context.max_attempts
        return self.outcome in _REQUEUED or (self.ending.may_retry and not is_last)

    @property
    def is_expected(self) -> bool:
        """Whether the handler has chosen this ending, or was not at fault; so nobody need look."""
        return self.outcome in _EXPECTED or (self.has_asked_to_retry and self.will_retry)

    @property
    def has_asked_to_retry(self) -> bool:
        """Whether the handler has raised Retry."""
        # Not isinstance(): that would ask the error, whose class may be hostile.
        return issubclass(type(self.error), Retry)


def has_audience() -> bool:
    """Return whether anybody wants to know of a success: a log handler, or a receiver."""
    return bool(signals.job_finished.receivers) or logger.isEnabledFor(logging.INFO)


def report(end: AttemptEnd) -> None:
    """Log how an attempt ended, and send the signals about it. Never raises."""
    _log(end)
    for signal, named in _signals(end):
        send(signal, end.definition, **named)


async def areport(end: AttemptEnd) -> None:
    """As ``report``, in an event loop. Goes on when its task is cancelled: the outcome stands."""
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
    """Write the one line of an attempt; with its traceback after an error. Never its payload."""
    outcome = end.outcome
    level = logging.INFO if end.is_expected else logging.WARNING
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
        },
    )


_RAISED: Final = "A receiver of a signal raised an error that is no Exception"


def send(signal: Signal, sender: object, **named: Any) -> None:
    """Call the receivers of a signal. Never raises."""
    if not signal.receivers:
        return
    with errors_logged(_RAISED):
        signal.send_robust(sender, **named)


def report_interrupted(attempt: Attempt, status: JobStatus, worker_id: WorkerId) -> None:
    """Report the end of a job that was stopped in the middle and must not run twice."""
    job = attempt.job
    log(
        logging.ERROR,
        "A job with max_attempts=1 was interrupted, and is not run again. id=%s name=%s",
        job.id,
        job.job_name,
    )
    lost = ReapedAttempt(job.id, job.job_name, job.queue_name, worker_id, job.attempt, status)
    signals.attempt_lost.send_robust(None, attempt=lost)


def cancel_lost(attempt: Attempt) -> None:
    """Cancel the handler of an attempt that this worker no longer owns, and send a signal."""
    if attempt.is_lost:
        return
    attempt.is_lost = True
    attempt.context.cancel()
    send(signals.lease_lost, Attempt, job_id=attempt.job.id, fence_token=attempt.job.fence_token)


async def asend(signal: Signal, sender: object, **named: Any) -> None:
    """Call the receivers of a signal; those defined with ``def`` in a thread.

    Raises:
        CancelledError: the task was cancelled meanwhile.
    """
    with errors_logged(_RAISED, but=(asyncio.CancelledError, GeneratorExit)):
        await signal.asend_robust(sender, **named)


@contextmanager
def errors_logged(message: str, *, but: tuple[type[BaseException], ...] = ()) -> Iterator[None]:
    """Log every error that the block raises, and suppress it.

    Args:
        message: of the log.
        but: errors to raise nevertheless.
    """
    try:
        yield
    except but:
        raise
    except BaseException:
        log(logging.ERROR, message, exc_info=True)


def log(level: int, message: str, *args: object, **options: Any) -> None:
    """Log as ``Logger.log`` does, but never raise, not even errors of a log handler."""
    with suppress(BaseException):
        logger.log(level, message, *args, stacklevel=2, **options)
