"""Threads and the event loop prepare and end a handler's call in the same way."""

from __future__ import annotations

import decimal
import sys
import threading
from contextvars import Context
from functools import partial, wraps
from types import SimpleNamespace

import pytest
from asgiref.sync import async_to_sync
from django.utils.translation import get_language

from django_pgjobs import Cancel, Retry, Snooze, keep_partial_work, signals
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.handler.context import StopReason, running_job
from django_pgjobs.models import ActiveJob
from django_pgjobs.worker.capacity import RunTime
from django_pgjobs.worker.run.execution import AsyncExecution
from django_pgjobs.worker.run.outcomes.end_attempt import end_from_outside
from django_pgjobs.worker.run.outcomes.reporting import mark_lease_lost
from django_pgjobs.worker.run.stopping.starters import is_fenced
from tests import factories
from tests.fixtures.workers import wait_until
from tests.store import calls
from tests.worker.attempts import chunk_of, new_attempt, plain, raises, with_context
from tests.worker.running import run_attempt

UNDECODABLE = {"payload": "[]"}


@pytest.fixture(params=["threads", "async"])
def call(request):
    """Return a function that runs a handler for some attempts, and lists what is submitted."""

    def call(handler, *attempts, on_exhaustion=bool, run_time=None, **options):
        @wraps(handler)
        async def ahandler(*args, **kwargs):
            return handler(*args, **kwargs)

        registry, submitted, attempts = Registry(), [], attempts or [new_attempt()]
        for attempt in attempts:
            attempt.record = lambda attempt, outcome: submitted.append(outcome)
        function = handler if request.param == "threads" else ahandler
        registry.add(JobDefinition(name="tests.job", function=function, **options))
        shared = {"on_exhaustion": on_exhaustion, "run_time": run_time or RunTime()}
        if function is handler:
            run_attempt(attempts[0], registry, **shared)
        else:
            execution = AsyncExecution(registry=registry, **shared)
            Context().run(async_to_sync(execution.run), attempts[0])
        return submitted

    return call


@pytest.fixture
def receive(on_signal):
    """Return a function that passes a signal's job contexts to a callback during the test."""
    return lambda signal, callback: on_signal(signal, lambda context, **_: callback(context))


def names_of(outcomes):
    return [one.outcome for one in outcomes]


def pass_timeout():
    running_job()._expires_at -= 7200


class TestStart:
    @pytest.mark.parametrize("is_reaped", [False, True])
    def test_once_only_jobs_run_only_if_all_starts_are_recorded(
        self, call, connection, monkeypatch, is_reaped
    ):
        monkeypatch.setattr("django_pgjobs.worker.run.starts._PAUSES", [0])
        factories.pending_jobs(2, job_name="tests.job", max_attempts=1)
        chunk = chunk_of({}, {})
        chunk[0].job, chunk[1].job = calls.claim_jobs(connection, starts=False).jobs
        if is_reaped:
            ActiveJob.objects.filter(id=chunk[1].job.id).delete()

        def handler(jobs):
            return connection.execute("SELECT sum(attempt) FROM jobs_active").fetchone()[0]

        outcomes = call(handler, *chunk, chunk=2)

        if is_reaped:
            assert names_of(outcomes) == ["released"] * 2
        else:
            assert [one.result for one in outcomes] == ["2"] * 2

    def test_a_job_that_is_requeued_just_before_its_start_does_not_run(self, call, receive):
        chunk, ran = chunk_of({}, {}), []
        receive(signals.job_started, lambda context: end_from_outside(chunk))

        def handler(jobs):
            ran.extend(jobs)

        assert names_of(call(handler, *chunk, chunk=2)) == ["released"] * 2
        assert ran == []

    def test_a_job_that_has_ended_while_it_waited_sends_no_signal(self, call, receive):
        started = []
        receive(signals.job_started, started.append)
        end_from_outside([attempt := new_attempt()])

        assert call(plain, attempt) == started == []

    def test_a_job_runs_in_the_language_of_its_enqueue(self, call):
        (success,) = call(get_language, new_attempt(meta='{"language": "de"}'))

        assert success.result == '"de"'

    def test_the_progress_timeout_applies_before_the_first_report(self, call):
        call(with_context, attempt := new_attempt(), progress_timeout="1 h")
        attempt.context._progress._moved_at -= 7200

        assert attempt.context._progress.has_stalled


class TestChunks:
    def test_an_undecodable_job_fails_alone(self, call, receive):
        started, finished = [], []
        receive(signals.job_started, lambda context: started.append(context.id))
        receive(signals.job_finished, lambda context: finished.append(context.id))

        def handler(jobs):
            return [running_job().id, len(jobs)]

        failure, *others = call(handler, *chunk_of(UNDECODABLE, {}, {}), chunk=3)

        assert failure.outcome == "failed"
        assert [one.result for one in others] == ["[11,2]"] * 2
        assert (started, finished) == ([11, 12], [10, 11, 12])

    def test_all_jobs_of_an_unknown_kind_are_requeued(self, call):
        chunk = chunk_of({"job_name": "unknown"}, {"job_name": "unknown"})

        assert names_of(call(plain, *chunk)) == ["released"] * 2

    @pytest.mark.parametrize(("discarded", "may_retry"), [(ValueError, False), (KeyError, True)])
    def test_a_failure_follows_the_policy_once_a_job_is_alone(self, call, discarded, may_retry):
        def handler(jobs):
            raise ValueError

        (ending,) = call(handler, *chunk_of({}), chunk=2, discard_on=discarded)

        assert (ending.error_class, ending.may_retry) == ("builtins.ValueError", may_retry)

    def test_a_discarded_error_of_a_shared_call_ends_no_job(self, call):
        def handler(jobs):
            raise ValueError

        endings = call(handler, *chunk_of({}, {}), chunk=2, discard_on=ValueError)

        assert names_of(endings) == ["released"] * 2

    @pytest.mark.parametrize(("timeout", "is_extended"), [(None, True), ("1 h", False)])
    def test_any_progress_extends_the_default_timeout(self, call, timeout, is_extended):
        chunk = chunk_of({}, {})

        def handler(jobs):
            jobs[1].progress(1)

        call(handler, *chunk, chunk=2, timeout=timeout)

        assert bool(chunk[0].context._timeout_extension.seconds) is is_extended

    def test_the_handler_is_not_called_without_a_decodable_job(self, call):
        ran = []

        def handler(jobs):
            ran.append(jobs)

        assert names_of(call(handler, *chunk_of(UNDECODABLE), chunk=2)) == ["failed"]
        assert ran == []

    def test_all_jobs_of_a_withdrawn_chunk_are_requeued(self, call):
        chunk = chunk_of({}, {})
        chunk[0].is_withdrawn = True

        assert names_of(call(plain, *chunk)) == ["released"] * 2

    def test_a_timeout_fences_the_job_that_the_handler_runs_as(self, call):
        def handler(jobs):
            pass_timeout()

        chunk = chunk_of(UNDECODABLE, {})

        assert names_of(call(handler, *chunk, chunk=2, timeout="1 h")) == ["failed", "timeout"]
        assert is_fenced(chunk[1].context)

    @pytest.mark.parametrize(
        ("size", "done", "failed"), [(1, 0, 0), (2, 2, 0), (2, 1, 1), (2, 0, 2)]
    )
    def test_an_exit_is_final_for_the_jobs_that_it_skips(self, call, size, done, failed):
        def handler(jobs):
            for job in jobs[:done]:
                job.complete()
            sys.exit(0)

        outcomes = call(handler, *chunk_of(*[{}] * size), chunk=2)

        assert [one.may_retry for one in outcomes if one.outcome != "completed"] == [
            False
        ] * failed


class TestLateEndings:
    @pytest.mark.parametrize(
        ("error", "keeps_work", "outcome"),
        [
            (None, False, "timeout"),
            (None, True, "completed"),
            (ValueError, False, "timeout"),
            (ValueError, True, "failed"),
            (Retry, False, "failed"),
            (MemoryError, False, "failed"),
            (KeyboardInterrupt, False, "failed"),
            (Cancel, False, "cancelled"),
            (partial(Snooze, 1), False, "snoozed"),
        ],
    )
    def test_only_a_chosen_outcome_replaces_the_timeout(self, call, error, keeps_work, outcome):
        def handler():
            pass_timeout()
            if keeps_work:
                keep_partial_work()
            if error:
                raise error()

        assert names_of(call(handler, timeout="1 h")) == [outcome]

    @pytest.mark.parametrize(("timeout", "is_named"), [(None, True), ("1 h", False)])
    def test_the_error_names_the_setting_that_applies(self, call, timeout, is_named):
        (ending,) = call(pass_timeout, timeout=timeout)

        assert ("DEFAULT_TIMEOUT" in ending.error_message) is is_named

    @pytest.mark.parametrize(("handler", "is_late"), [(plain, False), (pass_timeout, True)])
    def test_the_job_is_fenced_but_its_receivers_are_not(self, call, receive, handler, is_late):
        attempt, jobs = new_attempt(), []
        receive(signals.job_finished, lambda context: jobs.append(running_job()))

        call(handler, attempt, timeout="1 h")

        assert is_fenced(attempt.context) is is_late
        assert jobs == [None if is_late else attempt.context]


@pytest.mark.parametrize(("error", "is_reported"), [(MemoryError, True), (OSError, False)])
def test_the_worker_is_told_of_a_memory_error(call, error, is_reported):
    reported = threading.Event()

    call(raises(error), on_exhaustion=reported.set)

    assert reported.is_set() is is_reported


def test_a_handler_does_not_change_the_decimal_precision_of_later_jobs(call):
    def handler():
        decimal.getcontext().prec = 2

    with decimal.localcontext(prec=9):
        call(handler)

        assert decimal.getcontext().prec == 9


def test_a_call_counts_toward_the_run_time_that_prefetching_uses(call):
    noted = []

    call(plain, attempt := new_attempt(), run_time=SimpleNamespace(note=noted.append))

    assert noted == [attempt.seconds]


def test_a_job_is_fenced_if_its_lease_turns_out_lost_after_it_has_returned(call):
    call(plain, attempt := new_attempt())

    mark_lease_lost(attempt, StopReason.LEASE_LOST)

    wait_until(lambda: is_fenced(attempt.context), "its leftovers are ended")


def test_a_falsy_result_is_stored(call):
    def handler():
        return 0

    assert call(handler)[0].result == "0"
