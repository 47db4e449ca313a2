"""End an attempt: decide its outcome, send its signals, and submit it to be recorded.

The handler's thread, a watchdog and a shutdown can all try to end the same attempt at once. The
first call of ``decide`` sets the outcome. Any of those threads may then send the signals or submit
the outcome, but each happens only once.

Ordinarily, execution.py calls ``build_success`` or ``failures.classify``, then ``decide`` and
``send_signals``, and submits the outcome. The other threads call ``end_from_outside``.

An attempt's outcome is an object: a ``Success``, or else an ``UnsuccessfulEnding`` (failures.py).
That object's own ``outcome`` attribute is only its *kind*, such as ``Outcome.FAILED``.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import replace
from time import monotonic, perf_counter, sleep
from typing import Any, Final

from django.dispatch import Signal

from .... import signals
from ....arguments.dict_order import describe_result_order
from ....arguments.payloads import encode, encode_not_stored
from ....definitions.django_tasks import DjangoTaskDefinition
from ....definitions.pools import CHILD_POOLS
from ....definitions.privacy.removal import clean_arguments
from ....handler.chunks import ChunkedJob, Completion
from ....handler.context import (
    StopReason,
    encrypts_values,
    has_seen_stop,
    log_to_store,
)
from ....handler.encryption import RESULT
from ....handler.errors import error_message_text
from ....handler.typed_results import encode_returned, encode_task_result
from ....outcomes import Retry
from ....schema.job_meta import RESULT_ORDER, SAFE_RESULT
from ....states import FAILURES, Outcome
from ....store.finish.finishing import AttemptOutcome, Success, UnsuccessfulEnding
from ...attempts import Attempt, Phase
from ...watchdog import run_in_thread
from ..connections.cleanup import close_connections
from .failures import classify, requeued
from .masking import mask_ending, mask_message, masking_logs
from .repeated_mail import with_queued_mail
from .reporting import asend, log, prepare_report, send

#: Seconds that an interrupted handler's thread gets to send the signals before another one does.
_RETURN_WITHIN: Final = 0.5

#: Seconds that ``end_from_outside`` waits for signal receivers before it submits the outcomes
#: anyway.
_LONGEST_WAIT_FOR_RECEIVERS: Final = 5.0


def end_from_outside(
    attempts: Sequence[Attempt],
    build_outcome: Callable[[Attempt], AttemptOutcome] = requeued,
    error: BaseException | None = None,
    *,
    is_running: bool = False,
) -> bool:
    """End attempts from outside their handler; by default, requeue them.

    Return whether this call submitted the first attempt's outcome, and no earlier call had.

    Args:
        build_outcome: Returns the outcome of an attempt that has none yet.
        error: The exception to pass to signal receivers, the log and Sentry.
        is_running: The handler may still be running and hold any lock, so nothing waits for it.
    """
    for attempt in attempts:
        has_outcome = _copy_scope(attempt).run(apply_chunk_outcome, attempt)
        if not has_outcome:
            decide(attempt, build_outcome(attempt), error)
    with_signals = [attempt for attempt in attempts if attempt.unsent_signals]
    if with_signals:
        if is_running:
            # The handler's thread gets a moment to send the signals itself. Don't wait for that.
            head_start = _RETURN_WITHIN
            longest_wait = 0.0
        else:
            head_start = 0.0
            longest_wait = _LONGEST_WAIT_FOR_RECEIVERS
        run_in_thread(_send_remaining_signals, with_signals, head_start, within=longest_wait)
    submitted = [attempt.submit() for attempt in attempts]
    return submitted[0] if submitted else False


def _copy_scope(attempt: Attempt) -> Context:
    """Return a copy of the context variables that hold the attempt's Sentry scope."""
    return Context() if attempt.scope is None else attempt.scope.copy()


def apply_chunk_outcome(attempt: Attempt) -> bool:
    """Apply the outcome that a chunk's handler has set for this one job, if any.

    Return whether the attempt has an outcome now.
    """
    own_outcome = attempt.context.outcome if isinstance(attempt.context, ChunkedJob) else None
    if own_outcome is not None and attempt.outcome is None:
        if isinstance(own_outcome, Completion):
            decide(attempt, build_success(attempt, own_outcome.result))
        else:
            decide(attempt, classify(attempt, own_outcome), own_outcome)
    return attempt.outcome is not None


def decide(attempt: Attempt, outcome: AttemptOutcome, error: BaseException | None = None) -> None:
    """Set an attempt's outcome unless it has one, and prepare its signals and its report."""
    if attempt.is_lost and _may_have_stopped_early(attempt, outcome):
        # The handler may have stopped only because it was told that its lease was lost. After an
        # outage the lease may still be valid, and unfinished work must not be recorded as final.
        outcome = requeued(attempt)
    if isinstance(outcome, UnsuccessfulEnding):
        outcome = mask_ending(attempt, outcome)
        outcome = with_queued_mail(attempt, outcome, error)
    report = prepare_report(attempt, outcome, error)
    with attempt.lock:
        if attempt.outcome is not None:
            return
        if isinstance(outcome, UnsuccessfulEnding):
            outcome = _with_has_started(attempt, outcome)
        # A job that was requeued before it was prepared to run gets no report and no signals.
        if attempt.started_at is not None:
            attempt.seconds = attempt.seconds or perf_counter() - attempt.started_at
            attempt.report = report
            if signals.job_finished.receivers or signals.job_failed.receivers:
                attempt.unsent_signals = list(_signals_to_send(attempt, outcome, error))
        attempt.outcome = outcome
        attempt.phase = Phase.DECIDED


def build_success(attempt: Attempt, result: Any) -> Success:
    """Return the outcome of an attempt whose handler returned ``result``. Never raises."""
    job = attempt.job
    outcome = Success(job.id, job.fence_token, None)
    # Finished work counts even if the job was cancelled meanwhile.
    outcome.overrides_cancellation = _has_run_to_end(attempt)
    outcome.has_replaced_itself = attempt.context._has_replaced_itself  # noqa: SLF001
    outcome.cleaned_arguments = clean_arguments(job.payload, job.meta, attempt.definition)
    try:
        if result is not None:
            text = _encode_result(attempt, result, outcome)
            if encrypts_values(attempt.context):
                # Encrypt the result.
                text = RESULT.dumps(job.id, json.loads(text))
            elif order := describe_result_order(text):
                _add_to_meta(outcome, RESULT_ORDER, order)
            outcome.result = text
    except BaseException as error:  # the result's own methods may raise anything
        # The work is done, so this must not cause a retry.
        message = "The job's result was not stored: %s id=%s name=%s"
        reason = mask_message(attempt, error_message_text(error))
        log(logging.ERROR, message, reason, job.id, job.job_name)
        # In place of the result, store a note on why it is missing.
        outcome.result = encode_not_stored(reason)
    outcome.log = log_to_store(attempt.context, has_failed=False)
    return outcome


def _encode_result(attempt: Attempt, result: Any, outcome: Success) -> str:
    """Encode a result, and add to ``outcome`` what the job's meta has to say about it."""
    definition = attempt.definition
    if not isinstance(definition, DjangoTaskDefinition):
        return encode_returned(definition.function if definition else None, result)
    text, positions = encode_task_result(result)
    if positions:
        _add_to_meta(outcome, SAFE_RESULT, positions)
    return text


def _add_to_meta(outcome: Success, name: str, value: object) -> None:
    entries = json.loads(outcome.cleaned_arguments) if outcome.cleaned_arguments else {}
    entries.setdefault("meta", {})[name] = value
    outcome.cleaned_arguments = encode(entries)


def _has_run_to_end(attempt: Attempt) -> bool:
    """Return whether a handler that returned has done all of its work, irreversibly.

    It may have returned early if it saw a request to stop, or if it timed out or the worker
    interrupted or abandoned it (``_is_cut_short``). An atomic job's work can still be rolled back.
    """
    is_atomic = attempt.definition is not None and attempt.definition.atomic
    return not (
        is_atomic or has_seen_stop(attempt.context) or attempt.handler_context._is_cut_short
    )


def _may_have_stopped_early(attempt: Attempt, outcome: AttemptOutcome) -> bool:
    """Return whether an outcome may be only the handler's response to a request to stop.

    For example, a handler that sees ``is_cancelled`` may return halfway through its work, which
    looks like a success.
    """
    if isinstance(outcome, UnsuccessfulEnding):
        return outcome.outcome is Outcome.CANCELLED
    # The success of another framework's task, such as Celery's, stands.
    if not isinstance(outcome, Success) or attempt.lifecycle.is_external:
        return False
    definition = attempt.definition
    if definition is not None and definition.atomic:
        # Its success has been committed with its work, so it stands. See atomic.py.
        return False
    # An outage tells all jobs of a chunk to stop, but the handler may have checked only one.
    has_any_seen_stop = any(has_seen_stop(member.context) for member in attempt.chunk)
    # overrides_cancellation is the result of _has_run_to_end().
    ran_to_end = outcome.overrides_cancellation
    return has_any_seen_stop or not ran_to_end


def _with_has_started(attempt: Attempt, ending: UnsuccessfulEnding) -> UnsuccessfulEnding:
    """Set ``has_started`` on an ending whose effect depends on whether the handler was called."""
    # That is true of any requeue. It is also true when a job that must not start twice is lost or
    # times out: if its handler was never called, the job may still run.
    is_requeue = ending.outcome is Outcome.RELEASED
    is_sole_attempt_lost = attempt.runs_once and ending.outcome in {Outcome.LOST, Outcome.TIMEOUT}
    if not (is_requeue or is_sole_attempt_lost):
        return ending
    may_have_called_handler = attempt.has_begun and ending.has_started is not False
    if not may_have_called_handler:
        return replace(ending, has_started=False)
    # Only the job's row tells whether a child process has called the handler. None leaves the
    # decision to the database.
    if attempt.runs_once and attempt.pool in CHILD_POOLS:
        return replace(ending, has_started=None)
    return ending


def _signals_to_send(
    attempt: Attempt, decided: AttemptOutcome, error: BaseException | None
) -> Iterator[tuple[Signal, dict[str, Any]]]:
    """Yield the signals to send for an outcome, each with its arguments."""
    kind, will_retry = _predict_outcome(attempt, decided)
    arguments = {
        "context": attempt.context,
        "outcome": kind,
        "error": error,
        "duration": attempt.seconds,
        "will_retry": will_retry,
    }
    yield signals.job_finished, arguments
    # isinstance() would read the error's __class__, which the project can override.
    is_requested_retry = will_retry and issubclass(type(error), Retry)
    # The prediction can differ from what was decided, as after a cancellation or a lost lease.
    has_failed = kind in FAILURES and decided.outcome in FAILURES
    if has_failed and not is_requested_retry:
        yield signals.job_failed, arguments


def _predict_outcome(attempt: Attempt, decided: AttemptOutcome) -> tuple[Outcome, bool]:
    """Predict the kind of outcome that the database will record, and whether the job runs again.

    Only signals may use this: they are sent in the handler's thread, before the write.
    """
    context = attempt.context
    definition = attempt.definition
    kind = decided.outcome
    reason = context._stop_reason
    has_attempts_left = context.attempt < context.max_attempts
    # A success is irrevocable if a cancellation can no longer replace it. That includes an atomic
    # job's, and that of another framework's task, such as Celery's (is_external).
    is_committed = attempt.lifecycle.is_external or (definition and definition.atomic)
    overrides_cancellation = isinstance(decided, Success) and decided.overrides_cancellation
    is_irrevocable = overrides_cancellation or (kind is Outcome.COMPLETED and is_committed)

    # A request to stop overrides what the handler did.
    if reason is StopReason.LEASE_LOST:
        return Outcome.LOST, has_attempts_left
    if reason is StopReason.FORCE_STOP or kind is Outcome.CANCELLED:
        return Outcome.CANCELLED, False
    if reason is StopReason.CANCELLED and not is_irrevocable:
        return Outcome.CANCELLED, False

    # A success finishes the job. If the handler was never called, the job runs again.
    if not isinstance(decided, UnsuccessfulEnding) or decided.has_started is False:
        return kind, kind is not Outcome.COMPLETED
    # A job with max_attempts=1 can't be requeued once it has started.
    if kind is Outcome.RELEASED and attempt.runs_once:
        return Outcome.LOST, False
    will_retry = kind not in FAILURES or (decided.may_retry and has_attempts_left)
    return kind, will_retry


def send_signals(attempts: Sequence[Attempt]) -> None:
    """Send ``job_finished`` and ``job_failed``, unless another thread has. Never raises."""
    for attempt in attempts:
        for signal, arguments in attempt.take_signals():
            with masking_logs(attempt):
                send(signal, attempt.definition, **arguments)


async def asend_signals(attempts: Sequence[Attempt]) -> None:
    """Like ``send_signals``, in an event loop. Ignores cancellation: the outcomes are decided."""
    for attempt in attempts:
        for signal, arguments in attempt.take_signals():
            with suppress(asyncio.CancelledError), masking_logs(attempt):
                await asend(signal, attempt.definition, **arguments)


def _send_remaining_signals(attempts: Sequence[Attempt], delay: float) -> None:
    """Give the handler's thread ``delay`` seconds to send the signals, then send what is left."""
    deadline = monotonic() + delay
    while monotonic() < deadline and attempts[-1].unsent_signals:
        sleep(0.01)
    for attempt in attempts:
        _copy_scope(attempt).run(send_signals, [attempt])
    # The receivers may have used the ORM.
    close_connections()
