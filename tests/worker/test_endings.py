"""The outcome of an attempt that a shutdown, an outage or a crash has interrupted."""

from __future__ import annotations

import json
from asyncio import CancelledError
from dataclasses import replace
from datetime import timedelta
from functools import partial

import pytest

from django_pgjobs import Cancel, ChunkedJob, JobContext, Retry, Snooze, signals
from django_pgjobs.conf import LONGEST_DURATION
from django_pgjobs.definitions.attempts.context import StopReason, tell_to_stop
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.exceptions import EventRefused, JobInterrupted, JobTimeout, ProcessDied
from django_pgjobs.states import FREE_SHUTDOWNS, Outcome
from django_pgjobs.worker.attempts import Phase
from django_pgjobs.worker.run.outcomes.end_attempt import decide, end, send_signals, success
from django_pgjobs.worker.run.outcomes.failures import (
    classify,
    killed_after_cancel,
    process_died,
    released,
)
from django_pgjobs.worker.run.outcomes.reporting import cancel_lost
from django_pgjobs.worker.run.outcomes.uncounted_attempts import uncounted_after_shutdown
from tests.worker import test_reports
from tests.worker.test_attempts import chunk_of, new_attempt
from tests.worker.test_timers import settled

heard = test_reports.heard


def plain() -> None: ...


def with_context(context: JobContext) -> None: ...


def chunked(jobs: list[ChunkedJob]) -> None: ...


def started(function=plain, chunk=None, **fields):
    """Return an attempt whose handler has been called."""
    attempt = new_attempt(is_chunked=bool(chunk), **fields)
    attempt.definition = JobDefinition(name="tests.job", function=function, chunk=chunk)
    attempt.advance(Phase.RUNNING)
    attempt.started_at = 0.0
    return attempt


def test_the_first_outcome_is_submitted_once():
    attempt, recorded = started(), []
    attempt.record = lambda attempt, outcome: recorded.append(outcome.outcome)

    decide(attempt, success(attempt, None))
    decide(attempt, released(attempt))

    assert [end([attempt]), end([attempt])] == [True, False]
    assert recorded == [Outcome.COMPLETED]


def test_a_shutdown_requeues_only_the_jobs_of_a_chunk_that_have_no_outcome():
    chunk = chunk_of({}, {}, {})
    chunk[0].context.complete()
    chunk[1].context.end(Cancel("Not needed."))

    end(chunk)

    assert [one.outcome.outcome for one in chunk] == ["completed", "cancelled", "released"]


@pytest.mark.parametrize(
    ("function", "chunk", "outcome"),
    [(plain, None, "completed"), (with_context, None, "released"), (chunked, 2, "released")],
)
def test_an_isolated_worker_requeues_a_job_that_may_have_returned_early(function, chunk, outcome):
    attempt = started(function, chunk)
    tell_to_stop(attempt.context, StopReason.ISOLATED)

    decide(attempt, success(attempt, None))

    assert attempt.outcome.outcome == outcome


@pytest.mark.parametrize(("error", "outcome"), [(Cancel, "released"), (ValueError, "failed")])
def test_an_isolated_worker_records_a_failure_but_no_cancellation(error, outcome):
    attempt = started(with_context)
    tell_to_stop(attempt.context, StopReason.ISOLATED)

    decide(attempt, classify(attempt, error("Stopped.")))

    assert attempt.outcome.outcome == outcome


@pytest.mark.parametrize(("pool", "has_started"), [("threads", True), ("processes", None)])
def test_the_row_decides_whether_a_child_process_has_started_a_run_once_job(pool, has_started):
    attempt = started(pool=pool, max_attempts=1)

    decide(attempt, released(attempt))

    assert attempt.outcome.has_started is has_started


@pytest.mark.parametrize(
    ("reason", "max_attempts", "expected"),
    [
        (StopReason.NONE, 2, ("released", True)),
        (StopReason.NONE, 1, ("lost", False)),
        (StopReason.LEASE_LOST, 2, ("lost", True)),
        (StopReason.LEASE_LOST, 1, ("lost", False)),
        (StopReason.CANCELLED, 2, ("cancelled", False)),
        (StopReason.FORCE_STOP, 2, ("cancelled", False)),
    ],
)
def test_the_signal_says_whether_an_interrupted_job_runs_again(reason, max_attempts, expected):
    attempt, sent = started(max_attempts=max_attempts), []
    tell_to_stop(attempt.context, reason)

    def note(outcome, will_retry, **kwargs):
        sent.append((outcome, will_retry))

    signals.job_finished.connect(note)
    try:
        decide(attempt, released(attempt))
        send_signals([attempt])
        send_signals([attempt])
    finally:
        signals.job_finished.disconnect(note)

    assert sent == [expected]


@pytest.mark.parametrize(
    ("losses", "is_first", "may_retry"), [(1, True, True), (2, False, True), (2, True, False)]
)
def test_only_a_third_crash_in_a_new_process_makes_a_poison_pill(losses, is_first, may_retry):
    attempt = started(pool="processes", losses=losses)

    ending = process_died(attempt, ProcessDied("Crashed.", exit_code=-11), "", is_first=is_first)

    assert (ending.outcome, ending.may_retry) == (Outcome.LOST, may_retry)


def test_a_process_that_the_worker_has_killed_costs_no_attempt():
    ending = killed_after_cancel(started(), ProcessDied("Killed.", exit_code=-9))

    assert ending.outcome == Outcome.RELEASED


def test_an_interruption_before_the_start_costs_no_attempt():
    attempt = new_attempt(max_attempts=1)
    attempt.definition = JobDefinition(name="tests.job", function=plain)

    ending = classify(attempt, JobInterrupted("Not started."))

    assert (ending.outcome, ending.has_started) == (Outcome.RELEASED, False)


@pytest.mark.parametrize(("max_attempts", "outcome"), [(1, "failed"), (2, "released")])
def test_a_shutdown_excuses_a_failure_unless_the_job_runs_once(max_attempts, outcome):
    attempt = started(max_attempts=max_attempts)

    assert uncounted_after_shutdown(attempt, classify(attempt, OSError())).outcome == outcome


@pytest.mark.parametrize(
    ("used", "outcome"), [(FREE_SHUTDOWNS - 1, "released"), (FREE_SHUTDOWNS, "failed")]
)
def test_shutdowns_excuse_a_limited_number_of_failures(used, outcome):
    attempt = started(meta=json.dumps({"outages": {"shutdown": used}}))

    assert uncounted_after_shutdown(attempt, classify(attempt, OSError())).outcome == outcome


@pytest.mark.parametrize(
    ("error", "number", "reason", "expected"),
    [
        (Retry, 3, StopReason.NONE, [("finished", "failed", False), ("failed", "failed", False)]),
        (
            JobTimeout,
            2,
            StopReason.NONE,
            [("finished", "timeout", True), ("failed", "timeout", True)],
        ),
        (OSError, 1, StopReason.CANCELLED, [("finished", "cancelled", False)]),
        (Cancel, 1, StopReason.LEASE_LOST, [("finished", "lost", True)]),
    ],
)
def test_job_failed_is_sent_for_a_failure_that_is_recorded(heard, error, number, reason, expected):
    attempt, raised = started(attempt=number), error()
    tell_to_stop(attempt.context, reason)

    with settled():
        end([attempt], partial(classify, error=raised), raised)

    assert heard == expected


def test_an_unstarted_job_sends_no_signal_and_uses_no_free_retry(heard):
    end([attempt := new_attempt()])

    assert (heard, attempt.outcome.outages) == ([], None)


@pytest.mark.parametrize(("max_attempts", "has_started"), [(1, False), (2, True)])
def test_a_timeout_before_the_start_spares_only_a_run_once_job(heard, max_attempts, has_started):
    attempt = started(max_attempts=max_attempts)
    attempt.phase = Phase.CLAIMED

    decide(attempt, classify(attempt, JobTimeout()))
    send_signals([attempt])

    assert attempt.outcome.has_started is has_started
    assert heard[0] == ("finished", "timeout", True)


def test_a_cancellation_after_an_atomic_commit_does_not_change_the_signal(heard):
    attempt = started()
    attempt.definition = JobDefinition(name="tests.job", function=plain, atomic=True)
    tell_to_stop(attempt.context, StopReason.CANCELLED)

    decide(attempt, success(attempt, None))
    send_signals([attempt])

    assert heard == [("finished", "completed", False)]


@pytest.mark.parametrize(("pool", "outcome"), [("async", "cancelled"), ("threads", "failed")])
def test_only_the_event_loop_cancels_the_task_of_a_cancelled_job(pool, outcome):
    attempt = started(pool=pool)
    tell_to_stop(attempt.context, StopReason.CANCELLED)

    assert classify(attempt, CancelledError()).outcome == outcome


@pytest.mark.parametrize("kind", [Retry, Snooze])
@pytest.mark.parametrize(
    ("delay", "expected"), [(timedelta.min, timedelta(0)), (timedelta.max, LONGEST_DURATION)]
)
def test_a_delay_that_was_changed_after_its_validation_is_clamped(kind, delay, expected):
    error = kind(delay=1)
    error.delay = delay

    assert classify(started(), error).delay == expected


def test_a_backoff_function_gets_the_attempt_and_not_the_claims():
    attempt = started(attempt=2, claims=5)
    attempt.definition = JobDefinition(
        name="tests.job", function=plain, backoff=lambda number, error: timedelta(minutes=number)
    )

    assert classify(attempt, OSError()).delay == timedelta(minutes=2)


def test_a_crash_keeps_its_stack():
    ending = process_died(started(), ProcessDied("", exit_code=-11), "in resize", is_first=True)

    assert ending.traceback == "in resize"


def test_a_lost_lease_is_handled_once(on_signal):
    attempt, cleaned, sent = started(), [], []
    attempt.end_leftovers = cleaned.append

    def note(job_id, **named):
        sent.append(job_id)

    on_signal(signals.lease_lost, note)
    with settled():
        cancel_lost(attempt, StopReason.LEASE_LOST)
        cancel_lost(attempt, StopReason.LEASE_LOST)

    assert (cleaned, sent) == ([attempt.context], [attempt.job.id])


def test_the_duration_and_start_that_a_child_process_reports_are_kept():
    attempt = started(pool="processes", max_attempts=1)
    attempt.seconds = 1.5

    decide(attempt, replace(released(attempt), has_started=False))

    assert (attempt.seconds, attempt.outcome.has_started) == (1.5, False)


def test_errors_from_outside_of_the_handler_are_grouped_by_job():
    one, other = started(), started()
    other.definition = JobDefinition(name="tests.other", function=plain)

    assert classify(one, JobTimeout()).fingerprint != classify(other, JobTimeout()).fingerprint


@pytest.mark.parametrize("is_outage", [False, True])
def test_a_refused_event_counts_for_a_breaker_only_in_an_outage(is_outage):
    error = EventRefused("Refused.")
    error.is_outage = is_outage

    assert classify(started(), error).is_refusal is not is_outage
