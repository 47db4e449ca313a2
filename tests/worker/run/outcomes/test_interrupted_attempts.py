"""The outcome of an attempt that a shutdown, an outage or a crash has interrupted."""

from __future__ import annotations

import json
from asyncio import CancelledError
from dataclasses import replace
from datetime import timedelta
from functools import partial

import pytest

from django_pgjobs import (
    Backoff,
    Cancel,
    Limit,
    LimitExhausted,
    Retry,
    Snooze,
    signals,
)
from django_pgjobs.conf import LONGEST_DURATION
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.exceptions import (
    EncryptionKeyMissing,
    EventRefused,
    JobInterrupted,
    JobTimeout,
    NewerPayload,
    ProcessDied,
    StorageUnavailable,
)
from django_pgjobs.handler.context import StopReason, set_captured_log, tell_to_stop
from django_pgjobs.handler.lifecycle import Lifecycle
from django_pgjobs.handler.logs import AttemptLog
from django_pgjobs.states import FREE_SHUTDOWNS, Outcome
from django_pgjobs.worker.attempts import Phase
from django_pgjobs.worker.run.outcomes.end_attempt import (
    build_success,
    decide,
    end_from_outside,
    send_signals,
)
from django_pgjobs.worker.run.outcomes.failures import (
    classify,
    killed_after_cancel,
    process_died,
    requeued,
)
from django_pgjobs.worker.run.outcomes.reporting import mark_lease_lost
from django_pgjobs.worker.run.outcomes.system_exit import is_success
from django_pgjobs.worker.run.outcomes.uncounted_attempts import uncounted_after_shutdown
from tests.worker.attempts import chunk_of, chunked, new_attempt, plain, started, with_context
from tests.worker.in_process import heard
from tests.worker.watches import settled

__all__ = ["heard"]


def test_the_first_outcome_is_submitted_once():
    attempt, recorded = started(), []
    attempt.record = lambda attempt, outcome: recorded.append(outcome.outcome)

    decide(attempt, build_success(attempt, None))
    decide(attempt, requeued(attempt))

    assert [end_from_outside([attempt]), end_from_outside([attempt])] == [True, False]
    assert recorded == [Outcome.COMPLETED]


def test_a_shutdown_requeues_only_the_jobs_of_a_chunk_that_have_no_outcome():
    chunk = chunk_of({}, {}, {})
    chunk[0].context.complete()
    chunk[1].context.end(Cancel("Not needed."))

    end_from_outside(chunk)

    assert [one.outcome.outcome for one in chunk] == ["completed", "cancelled", "released"]


@pytest.mark.parametrize(
    ("function", "chunk"), [(plain, None), (with_context, None), (chunked, 2)]
)
@pytest.mark.parametrize(("has_looked", "outcome"), [(False, "completed"), (True, "released")])
def test_only_a_handler_that_saw_the_stop_may_have_returned_early(
    function, chunk, has_looked, outcome
):
    attempt = started(function, chunk)
    tell_to_stop(attempt.context, StopReason.ISOLATED)
    if has_looked:
        assert attempt.context.is_cancelled

    decide(attempt, build_success(attempt, None))

    assert attempt.outcome.outcome == outcome


def test_a_chunk_whose_handler_saw_the_stop_of_one_job_is_requeued_as_a_whole():
    chunk = chunk_of({}, {})
    for attempt in chunk:
        tell_to_stop(attempt.context, StopReason.ISOLATED)
    assert chunk[0].context.is_cancelled

    for attempt in chunk:
        decide(attempt, build_success(attempt, None))

    assert [one.outcome.outcome for one in chunk] == ["released", "released"]


def test_the_committed_receipt_of_an_atomic_job_stands_in_an_isolated_worker():
    attempt = started()
    attempt.definition = JobDefinition(name="tests.job", function=plain, atomic=True)
    tell_to_stop(attempt.context, StopReason.ISOLATED)

    decide(attempt, build_success(attempt, None))

    assert attempt.outcome.outcome == "completed"


@pytest.mark.parametrize(("error", "outcome"), [(Cancel, "released"), (ValueError, "failed")])
def test_an_isolated_worker_records_a_failure_but_no_cancellation(error, outcome):
    attempt = started(with_context)
    tell_to_stop(attempt.context, StopReason.ISOLATED)

    decide(attempt, classify(attempt, error("Stopped.")))

    assert attempt.outcome.outcome == outcome


@pytest.mark.parametrize(
    ("pool", "has_started"), [("threads", True), ("processes", None), ("commands", None)]
)
def test_the_row_decides_whether_a_child_process_has_started_a_run_once_job(pool, has_started):
    attempt = started(pool=pool, max_attempts=1)

    decide(attempt, requeued(attempt))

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
        decide(attempt, requeued(attempt))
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
    assert ending.error_class.endswith("ProcessDied" if may_retry else "PoisonPill")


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
        end_from_outside([attempt], partial(classify, error=raised), raised)

    assert heard == expected


def test_an_unstarted_job_sends_no_signal_and_uses_no_free_retry(heard):
    end_from_outside([attempt := new_attempt()])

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

    decide(attempt, build_success(attempt, None))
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
        mark_lease_lost(attempt, StopReason.LEASE_LOST)
        mark_lease_lost(attempt, StopReason.LEASE_LOST)

    assert (cleaned, sent) == ([attempt.context], [attempt.job.id])


def test_the_duration_and_start_that_a_child_process_reports_are_kept():
    attempt = started(pool="processes", max_attempts=1)
    attempt.seconds = 1.5

    decide(attempt, replace(requeued(attempt), has_started=False))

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


@pytest.mark.parametrize(
    ("error", "is_kept"), [(JobTimeout(), True), (Snooze(1), False), (Cancel(), False)]
)
def test_a_log_that_is_for_failures_is_kept_only_by_a_failure(error, is_kept):
    attempt, log = started(), AttemptLog("failed")
    log.add("Resizing.")
    set_captured_log(attempt.context, log)

    assert classify(attempt, error).log == ("Resizing." if is_kept else None)


@pytest.mark.parametrize("kind", [EncryptionKeyMissing, NewerPayload, StorageUnavailable])
def test_jobs_that_this_process_cannot_run_are_requeued_and_grouped_by_name(kind):
    one, other = (
        classify(attempt, kind("No.")) for attempt in (started(), new_attempt(job_name="other"))
    )

    assert (one.outcome, one.error_message, one.outages) == ("released", "No.", None)
    assert (one.has_started, other.has_started) == (True, False)
    assert one.fingerprint != other.fingerprint


@pytest.mark.parametrize(
    ("backoff", "number", "delay"),
    [
        (0, 1, timedelta(seconds=8)),
        (0, 2, timedelta(seconds=4)),
        (60, 1, timedelta(minutes=1)),
        (Backoff(base=3, cap=60), 2, None),
        (Backoff(base=1, cap=1), 1, timedelta(seconds=8)),
    ],
)
def test_a_failing_probe_waits_for_the_longer_of_its_backoff_and_its_slowdown(
    backoff, number, delay
):
    attempt = started(attempt=number, meta='{"outages": {"breaker": 12}}')
    attempt.definition = JobDefinition(
        name="tests.job", function=plain, breaker="bank", backoff=backoff
    )

    assert classify(attempt, OSError()).delay == delay


@pytest.mark.parametrize(
    ("options", "gate"), [({}, "limit api"), ({"per_tenant": True}, None), ({"by": "shop"}, None)]
)
def test_a_job_can_exhaust_the_limit_of_others_only_if_that_has_no_keys(declare, options, gate):
    @declare(limits=[Limit("other", per_minute=1), Limit("api", per_minute=1, **options)])
    def ask(shop): ...

    ending = classify(started(gates=("limit api2",)), LimitExhausted("api", 30))

    assert (ending.exhausted_gate, ending.delay) == (gate, timedelta(seconds=30))


def test_a_failure_that_a_shutdown_excuses_is_retried_at_once_and_joins_no_error_group():
    attempt = started()
    failure = replace(classify(attempt, Retry(delay=60)), may_retry=False)

    ending = uncounted_after_shutdown(attempt, failure)

    assert (ending.may_retry, ending.delay, ending.fingerprint) == (True, timedelta(0), None)


def test_a_crash_before_the_start_spares_a_run_once_job():
    attempt = started(pool="processes", max_attempts=1)

    decide(attempt, process_died(attempt, ProcessDied("", exit_code=-11), "", is_first=True))

    # The job's row decides.
    assert attempt.outcome.has_started is None


@pytest.mark.parametrize(("is_late", "outcome"), [(False, "completed"), (True, "cancelled")])
def test_only_finished_work_overrides_a_cancellation(heard, is_late, outcome):
    attempt = started()
    attempt.context._is_cut_short = is_late
    tell_to_stop(attempt.context, StopReason.CANCELLED)

    decide(attempt, build_success(attempt, None))
    send_signals([attempt])

    assert heard == [("finished", outcome, False)]


def test_each_job_of_an_interrupted_chunk_sends_its_own_error_and_duration(on_signal):
    chunk, own, sent = chunk_of({}, {}), Cancel("Not needed."), []
    for seconds, attempt in enumerate(chunk, 1):
        attempt.started_at, attempt.seconds = 0.0, seconds
    chunk[0].context.end(own)
    on_signal(signals.job_finished, lambda error, duration, **_: sent.append((error, duration)))

    with settled():
        end_from_outside(chunk, error=(shared := JobInterrupted("Stopped.")))

    assert sent == [(own, 1), (shared, 2)]


class TestTasksOfOtherFrameworks:
    @pytest.fixture
    def task(self):
        class TaskLifecycle(Lifecycle):
            is_external = True

        class Task(JobDefinition):
            lifecycle = TaskLifecycle()

        attempt = started()
        attempt.definition = Task(name="tests.job", function=with_context)
        return attempt

    @pytest.mark.parametrize("reason", [StopReason.CANCELLED, StopReason.ISOLATED])
    def test_a_success_stands(self, task, heard, reason):
        tell_to_stop(task.context, reason)

        decide(task, build_success(task, None))
        send_signals([task])

        assert heard == [("finished", "completed", False)]

    def test_a_shutdown_excuses_no_failure(self, task):
        task.context._stopping.set()

        assert classify(task, ProcessDied("Terminated.", exit_code=-15)).outcome == "failed"

    def test_an_exit_is_no_success(self, task):
        assert not is_success([task], SystemExit(0))
