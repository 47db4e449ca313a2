"""The outcome of an attempt that a shutdown, an outage or a crash has interrupted."""

from __future__ import annotations

import pytest

from django_pgjobs import Cancel, ChunkedJob, JobContext, signals
from django_pgjobs.definitions.attempts.context import StopReason, tell_to_stop
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.exceptions import JobInterrupted, ProcessDied
from django_pgjobs.states import Outcome
from django_pgjobs.worker.attempts import Phase
from django_pgjobs.worker.run.outcomes.end_attempt import decide, end, send_signals, success
from django_pgjobs.worker.run.outcomes.failures import (
    classify,
    killed_after_cancel,
    process_died,
    released,
)
from django_pgjobs.worker.run.outcomes.uncounted_attempts import uncounted_after_shutdown
from tests.worker.test_attempts import chunk_of, new_attempt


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
