"""Report an attempt's recorded outcome to the log and to Sentry. Nothing here raises.

``prepare_report`` is called when an outcome is decided, and ``report`` once it is in the database.
The worker logs the outcome directly, and not from a signal receiver, because sending a signal
costs as much as all the other overhead of a small job.

The rest of the worker also uses ``send``, ``log`` and ``errors_logged``, which never raise.
Django's ``send_robust`` catches every ``Exception`` from a receiver, but not SystemExit and the
like, nor an exception that a log handler raises while the error is logged. Those must not kill a
worker thread or lose an outcome.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from contextvars import copy_context
from typing import Any, Final
from uuid import UUID

from django.dispatch import Signal

from .... import signals
from ....conf import get_settings
from ....definitions.definition import JobDefinition
from ....definitions.privacy.encryption import has_encrypted
from ....definitions.tenancy.keys import read_stored_tenant_key
from ....handler.context import StopReason, tell_to_stop
from ....handler.privacy import has_redacted_arguments
from ....outcomes import Retry
from ....parsing.tenants import may_be_hash, with_stored_key
from ....sentry import find_reporter
from ....sentry.marks import IS_REPORTED
from ....states import EXPECTED_FINGERPRINT, FAILURES, FINAL, JobStatus, Outcome
from ....store.execute import WorkerId
from ....store.finish.finishing import AttemptOutcome, EndedJob, UnsuccessfulEnding
from ....store.maintenance.upkeep import ReapedAttempt
from ...attempts import Attempt
from ...watchdog import run_in_thread
from .masking import loggable_error

logger = logging.getLogger("django_pgjobs.worker")

_NO_SCOPE: Final = nullcontext()
_SENTRY_FAILED: Final = "Reporting to Sentry failed"


def sentry_scope(definition: JobDefinition, attempt: Attempt) -> AbstractContextManager[None]:
    """Return the Sentry scope of an attempt, which also covers its signals and its log line."""
    return _NO_SCOPE if find_reporter() is None else _sentry_scope(definition, attempt)


@contextmanager
def _sentry_scope(definition: JobDefinition, attempt: Attempt) -> Iterator[None]:
    encrypts = get_settings().encrypt if definition.encrypt is None else definition.encrypt
    # The payload may be encrypted although this code doesn't ask for that.
    is_encrypted = any(has_encrypted(member.job.payload) for member in attempt.chunk_members)
    is_private = bool(encrypts) or is_encrypted or has_redacted_arguments(definition.name)
    contexts = [member.context for member in attempt.chunk_members]
    stack = ExitStack()
    with errors_logged(_SENTRY_FAILED):
        if reporter := find_reporter():
            stack.enter_context(reporter.attempt(contexts, is_private=is_private))
    for member in attempt.chunk_members:
        member.scope = copy_context()
    try:
        yield
    finally:
        with errors_logged(_SENTRY_FAILED):
            stack.close()


def prepare_report(
    attempt: Attempt, outcome: AttemptOutcome, error: BaseException | None
) -> Callable[[EndedJob], None] | None:
    """Return a function that reports the attempt once its outcome is recorded.

    The function runs with this caller's context variables, which hold Sentry's scope and the
    values bound to loggers. Return None for a success that neither Sentry nor the log would get.
    """
    reporter = find_reporter()
    is_wanted = (
        reporter or isinstance(outcome, UnsuccessfulEnding) or logger.isEnabledFor(logging.INFO)
    )
    if not is_wanted:
        return None
    variables = copy_context()
    if reporter:
        with errors_logged(_SENTRY_FAILED):
            variables = reporter.copy_scope(has_failed=outcome.outcome in FAILURES)
    return lambda stored: variables.run(report, attempt, error, stored)


def report(attempt: Attempt, error: BaseException | None, stored: EndedJob) -> None:
    """Log one line for an attempt, without its arguments. Tell Sentry if the job is finished."""
    context = attempt.context
    outcome = stored.outcome
    # A step that is to be retried is stored as a snooze. Report it as a failure, with its error.
    if outcome == Outcome.SNOOZED and _is_step_failure(attempt.outcome):
        outcome = Outcome.FAILED
        retry = None if error is None else attempt.lifecycle.retried_step(context, error)
        error = retry.error if retry else None
    is_dead = stored.status == JobStatus.DEAD
    extra: dict[str, object] = {
        "job_id": context.id,
        "job_name": context.name,
        "attempt": context.attempt,
        "queue": context.queue,
        "worker_id": context.worker_id,
        "outcome": str(outcome),
    }
    if is_dead_from_interruption(attempt, stored):
        extra |= _tell_sentry(attempt, error=None, stored=stored)
        message = "A job with max_attempts=1 was interrupted and will not run again. id=%s name=%s"
        log(logging.ERROR, message, context.id, context.name, extra=extra)
        job = attempt.job
        worker = WorkerId(context.worker_id)
        lost = ReapedAttempt(
            job.id, job.job_name, job.queue_name, worker, job.attempt, JobStatus.DEAD
        )
        send(signals.attempt_lost, sender=None, attempt=lost)
        return
    # isinstance() would read the error's __class__, which the project can override.
    is_error = outcome in FAILURES and not issubclass(type(error), Retry)
    if is_expected_failure(attempt.outcome):
        is_dead = False
        is_error = False
    if is_dead:
        level = logging.ERROR
    elif is_error:
        level = logging.WARNING
    else:
        level = logging.INFO
    log(
        level,
        "job %s: id=%s name=%s attempt=%s/%s queue=%s tenant=%s duration_ms=%.1f worker=%s",
        str(outcome),
        context.id,
        context.name,
        context.attempt,
        context.max_attempts,
        context.queue,
        _tenant_to_log(attempt),
        (attempt.seconds or 0) * 1000,
        context.worker_id,
        exc_info=loggable_error(attempt, error) if is_error and error is not None else None,
        extra=extra | _tell_sentry(attempt, error, stored),
    )


def _tenant_to_log(attempt: Attempt) -> int | str:
    """Return the tenant's UUID, or else its id. A string key may be personal."""
    tenant_id = attempt.context.tenant_id
    stored = read_stored_tenant_key(attempt.job.meta) if may_be_hash(tenant_id) else None
    key = getattr(with_stored_key(tenant_id, stored), "key", None) if stored else None
    return str(key) if isinstance(key, UUID) else tenant_id


def is_outcome_log_record(record: logging.LogRecord) -> bool:
    """Return whether ``report`` has logged this record."""
    return record.name == logger.name and hasattr(record, "outcome")


def is_expected_failure(outcome: AttemptOutcome | None) -> bool:
    """Return whether an attempt has failed with an error that should alert no one."""
    return isinstance(outcome, UnsuccessfulEnding) and outcome.fingerprint == EXPECTED_FINGERPRINT


def _is_step_failure(outcome: AttemptOutcome | None) -> bool:
    return isinstance(outcome, UnsuccessfulEnding) and outcome.is_step_failure


def is_dead_from_interruption(attempt: Attempt, stored: EndedJob) -> bool:
    """Return whether a requeue has made a job dead, because its only attempt had started."""
    return stored.status == JobStatus.DEAD and attempt.is_requeued


def _tell_sentry(
    attempt: Attempt, error: BaseException | None, stored: EndedJob
) -> dict[str, bool]:
    """Report a finished job to Sentry. Return the ``extra`` for the attempt's log line."""
    if stored.status in FINAL and (reporter := find_reporter()):
        job = attempt.job
        is_dead = stored.status == JobStatus.DEAD
        with errors_logged(_SENTRY_FAILED):
            if is_dead and error is None and not is_expected_failure(attempt.outcome):
                cause = "it was interrupted" if attempt.is_requeued else "its last attempt failed"
                reporter.note_loss(job.id, job.job_name, job.queue_name, cause)
            reporter.note_end(attempt.context, error, is_dead=is_dead)
            return {IS_REPORTED: True} if is_dead else {}
    return {}


_RECEIVER_FAILED: Final = "A signal receiver raised an error that is not a subclass of Exception"


def send(signal: Signal, sender: object, **named: Any) -> None:
    """Call the receivers of a signal. Never raises."""
    if not signal.receivers:
        return
    with errors_logged(_RECEIVER_FAILED):
        signal.send_robust(sender, **named)


def mark_lease_lost(attempt: Attempt, reason: StopReason) -> None:
    """Mark an attempt whose lease this worker has lost as cancelled, and send ``lease_lost``."""
    # end_leftovers is set once the handler has returned. It ends the subprocesses, tasks and
    # queries that the handler has left running.
    if (end_leftovers := attempt.end_leftovers) is not None:
        attempt.end_leftovers = None
        run_in_thread(end_leftovers, attempt.handler_context)
    was_lost = attempt.is_lost
    # Do this even if the attempt already counts as lost. During an outage, the worker only knows
    # that the database is unreachable (ISOLATED). Once the server confirms that the lease is gone,
    # that new reason makes the handler stop sooner.
    tell_to_stop(attempt.context, reason)
    if was_lost:
        return
    send(signals.lease_lost, Attempt, job_id=attempt.job.id, fence_token=attempt.job.fence_token)


async def asend(signal: Signal, sender: object, **named: Any) -> None:
    """Like ``send``, but lets CancelledError through. Sync receivers run in a thread."""
    if not signal.receivers:
        return
    with errors_logged(_RECEIVER_FAILED, but=(asyncio.CancelledError, GeneratorExit)):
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


def log_in_thread(level: int, message: str, *args: object) -> None:
    """Log in another thread, and wait at most a second: a stuck job may hold a logging lock."""
    run_in_thread(log, level, message, *args, within=1.0)
