"""Tasks as a project's own tests run them: in a TestCase's transaction, with run_jobs()."""

from __future__ import annotations

import pickle
from datetime import timedelta
from fractions import Fraction

import pytest
from celery import chord, signals
from celery.exceptions import Reject, TaskRevokedError, WorkerLostError
from django.db import connection
from django.db.models.functions import Now
from kombu.exceptions import ContentDisallowed, DecodeError

from django_pgjobs import Retry, operations
from django_pgjobs.celery.running.definitions import build_definition
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidHandler, InvalidPayload, UnknownJob
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.models.celery import CeleryRevocation
from django_pgjobs.operations.privacy.erased_tasks import SETTLE
from django_pgjobs.store.gates.hooks import declare_hooks
from django_pgjobs.testing import advance, assert_enqueued, assert_not_enqueued, run_jobs

from . import tasks

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


def run_for(minutes):
    runs = run_jobs(raise_errors=False)
    for _ in range(minutes):
        advance(timedelta(seconds=61))
        runs += run_jobs(raise_errors=False)
    return runs


class TestRunning:
    def test_a_task_is_a_job_under_its_own_name(self):
        result = tasks.add.delay(1, 2)

        assert [(run.name, run.outcome) for run in run_jobs()] == [("shop.add", "completed")]
        assert result.get() == 3

    @pytest.mark.parametrize("task", [tasks.add, "shop.add"], ids=["task", "name"])
    def test_assertions_find_a_task_but_refuse_its_arguments(self, task):
        assert_not_enqueued(task)
        tasks.add.delay(1, y=2)

        assert_enqueued(task)
        for args, kwargs in (((1,), {}), ((), {"y": 2})):
            with pytest.raises(InvalidPayload, match="Celery"):
                assert_not_enqueued(task, *args, **kwargs)

    def test_chains_and_chords_pass_their_results_on(self, app):
        header = [tasks.add.s(1), tasks.add.s(2)]
        result = (tasks.add.s(1, 1) | chord(header, tasks.total.s(), app=app)).delay()

        run_jobs()

        assert result.get() == 7

    @pytest.mark.parametrize("options", [{}, {"compression": "gzip"}, {"serializer": "pickle"}])
    def test_arguments_arrive_unchanged(self, options):
        args = ("a\0b", b"\xff", "x" * 100_000)
        tasks.keep.apply_async(args, {"z": 1, "aa": 2}, **options)

        run_jobs()

        ((got, kwargs),) = tasks.events
        assert (got, list(kwargs)) == (args, ["z", "aa"])

    def test_a_failure_is_a_dead_job_and_is_reported_once(self):
        result = tasks.fail.apply_async(link_error=tasks.on_error.s())

        (run,) = run_jobs(raise_errors=False)

        assert (run.job.status, run.job.error_class) == ("dead", "builtins.KeyError")
        assert isinstance(result.result, KeyError)
        assert tasks.events == [("fail",), ("errback", "KeyError")]

    def test_a_failure_is_not_retried_with_acks_late_either(self, monkeypatch):
        monkeypatch.setattr(tasks.late, "run", lambda: 1 / 0)
        tasks.late.delay()

        with pytest.raises(ZeroDivisionError):
            run_jobs()

        assert not ActiveJob.objects.exists()

    def test_ignore_completes_the_job(self):
        tasks.ignored.delay()

        assert [run.outcome for run in run_jobs()] == ["completed"]

    @pytest.mark.parametrize(
        ("state", "meta", "status"),
        [
            ("FAILURE", {"exc_type": "KeyError", "exc_message": ["a"]}, "dead"),
            ("FAILURE", {"reason": "Not an exception."}, "dead"),
            ("SKIPPED", {}, "completed"),
        ],
    )
    def test_after_ignore_the_job_follows_the_stored_state(self, state, meta, status):
        tasks.ignored_in_state.delay(state, meta)

        run, *_settling = run_jobs(raise_errors=False)

        assert run.job.status == status

    def test_our_own_outcome_is_a_failure_to_celery(self, monkeypatch):
        monkeypatch.setattr(tasks, "Ignore", Retry)
        result = tasks.ignored.delay()

        run_jobs(raise_errors=False)

        assert result.state == "FAILURE"

    def test_reject_requeues_the_job_or_makes_it_dead(self):
        tasks.rejected.delay(True)
        tasks.rejected.delay(False)

        requeued, dead = run_jobs(raise_errors=False)

        assert (requeued.job.status, dead.job.status) == ("retryable", "dead")
        assert isinstance(dead.error, Reject)

    def test_a_task_that_this_code_lacks_waits_for_newer_code(self, app):
        app.send_task("shop.future")

        with pytest.raises(UnknownJob):
            run_jobs()

        assert ActiveJob.objects.get().attempt == 0

    def test_a_task_that_is_declared_late_is_found(self, app):
        @app.task(name="shop.new", shared=False)
        def new():
            return "found"

        try:
            result = new.delay()
            run_jobs()
        finally:
            app.tasks.unregister("shop.new")

        assert result.get() == "found"

    def test_a_rate_limit_spaces_the_starts(self):
        for _ in range(3):
            tasks.limited.delay()

        assert len(run_jobs()) == 1
        advance(timedelta(minutes=25))
        assert run_jobs() == []
        advance(timedelta(minutes=6))
        assert len(run_jobs()) == 1

    @pytest.mark.parametrize(
        ("rate", "period", "count"),
        [(5, "per_second", 5), ("90/m", "per_minute", 90), ("0.5/h", "per_day", 12)],
    )
    def test_a_rate_limit_keeps_its_rate(self, monkeypatch, rate, period, count):
        monkeypatch.setattr(tasks.limited, "rate_limit", rate)

        limit, spacing = build_definition(tasks.limited).limits

        assert getattr(limit, period) == count
        whole, part = limit.declared, spacing.declared
        assert part.period / part.per_period == whole.period / whole.per_period

    def test_an_invalid_rate_limit_is_refused(self, monkeypatch):
        monkeypatch.setattr(tasks.limited, "rate_limit", "5/week")

        with pytest.raises(InvalidHandler, match="5/week"):
            build_definition(tasks.limited)


class TestRetries:
    @pytest.mark.slow
    def test_retries_continue_the_job_show_their_errors_and_spend_no_attempt(self):
        result = tasks.flaky.delay(11)

        runs = run_for(11)

        assert len({run.id for run in runs}) == 1
        assert result.get() == 11
        assert tasks.events == [("flaky", number, False) for number in range(12)]
        attempts = JobAttempt.objects.exclude(outcome="completed").order_by("claim")
        assert [(one.error_class, one.error_message) for one in attempts] == [
            ("builtins.OSError", f"try {number}") for number in range(11)
        ]

    def test_a_task_runs_and_retries_under_a_second_name(self, app, monkeypatch, settings):
        settings.PGJOBS = {**settings.PGJOBS, "ENCRYPT": True, "ENCRYPTION_KEYS": ["k" * 43 + "="]}
        monkeypatch.setitem(app.tasks, "shop.old", app.tasks["shop.flaky"])
        result = app.send_task("shop.old", [2])

        assert [run.name for run in run_for(2)] == ["shop.old"] * 3
        assert result.get() == 2

    def test_a_retry_waits_for_its_countdown(self):
        result = tasks.flaky.delay(1)
        run_jobs()

        advance(timedelta(seconds=30))

        assert (run_jobs(), result.state) == ([], "RETRY")

    def test_the_last_failure_is_the_error_of_the_job(self):
        result = tasks.flaky.delay(5, max_retries=1)

        *_, last = run_for(1)

        assert (last.job.status, last.job.error_message) == ("dead", "try 1")
        assert result.state == "FAILURE"

    @pytest.mark.parametrize("encrypt", [False, True])
    def test_the_last_retry_quotes_no_encrypted_arguments(self, settings, encrypt):
        key = "k" * 43 + "="
        settings.PGJOBS = {**settings.PGJOBS, "ENCRYPT": encrypt, "ENCRYPTION_KEYS": [key]}
        result = tasks.count_down.apply_async([987654322], retries=3)

        (run,) = run_jobs(raise_errors=False)

        assert run.job.error_class.endswith("MaxRetriesExceededError")
        for text in (run.job.error_message, JobAttempt.objects.get().traceback, result.traceback):
            assert ("987654321" in text) is not encrypt

    @pytest.mark.parametrize("encrypt", [False, True])
    def test_a_retry_can_change_the_arguments(self, settings, encrypt):
        key = "k" * 43 + "="
        settings.PGJOBS = {**settings.PGJOBS, "ENCRYPT": encrypt, "ENCRYPTION_KEYS": [key]}
        result = tasks.count_down.delay(2)

        run_for(2)

        assert result.get() == "done"
        assert ("shop" in str(CompletedJob.objects.get().payload)) is not encrypt

    @pytest.mark.parametrize("options", [{"queue": "slow"}, {"priority": 3}, {"throw": False}])
    def test_a_retry_that_goes_elsewhere_is_a_new_job(self, options):
        tasks.flaky.delay(1, **options)

        first, second = run_for(1)

        assert (first.outcome, second.outcome) == ("completed", "completed")
        assert first.id != second.id
        assert second.job.queue_name == options.get("queue", "celery")

    def test_a_replacement_survives_the_rollback_that_it_causes(self):
        result = tasks.replaced.delay()

        run_jobs()

        assert result.get() == 3


class TestLostWorkers:
    def test_a_task_that_has_started_never_runs_again(self, monkeypatch):
        # A crash in the middle of the task: it has stored no result.
        monkeypatch.setattr(tasks.ignored, "run", _note_and_ignore)
        result = tasks.ignored.apply_async(link_error=tasks.on_error.s())
        run_jobs(crash_after="handler")

        assert [run.name for run in run_for(1)] == [SETTLE]
        assert isinstance(result.result, WorkerLostError)
        assert tasks.events == [("ran",), ("errback", "WorkerLostError")]

    def test_a_task_that_was_only_prefetched_runs(self):
        result = tasks.add.delay(1, 2)
        run_jobs(crash_after="claim")

        run_for(1)

        assert result.get() == 3

    def test_so_does_a_retry_that_was_only_prefetched(self):
        result = tasks.flaky.delay(1)
        run_jobs()
        advance(timedelta(minutes=2))
        run_jobs(crash_after="claim")

        run_for(1)

        assert result.get() == 1

    def test_with_acks_late_it_runs_again(self):
        tasks.late.delay()
        run_jobs(crash_after="handler")

        run_for(1)

        assert tasks.events == [("late",), ("late",)]

    def test_a_stored_success_is_not_reported_as_a_loss(self):
        tasks.add.apply_async((1, 2), link_error=tasks.on_error.s())
        run_jobs(crash_after="handler")

        run_for(1)

        assert tasks.events == [("add", 1, 2)]

    def test_a_task_that_is_lost_too_often_fails_although_celery_would_requeue_it(self):
        result = tasks.crash_late.delay(True)
        ActiveJob.objects.update(max_attempts=2, attempt=1, claims=1)
        run_jobs(crash_after="claim")

        run_jobs()

        assert isinstance(result.result, WorkerLostError)


def _note_and_ignore():
    tasks.note("ran")
    raise tasks.Ignore


class TestUndecodableMessages:
    def test_a_serializer_that_is_not_accepted_fails_the_task(self, app, monkeypatch):
        result = tasks.keep.apply_async([Fraction(1, 2)], serializer="pickle")
        monkeypatch.setitem(app.conf.changes, "accept_content", ["json"])
        monkeypatch.setattr(pickle, "load", None)

        (run,) = run_jobs(raise_errors=False)

        assert isinstance(run.error, ContentDisallowed)
        assert (run.job.status, result.state) == ("dead", "FAILURE")

    def test_a_damaged_body_fails_the_task(self):
        result = tasks.add.delay(1, 2)
        ActiveJob.objects.update(payload={**ActiveJob.objects.get().payload, "body": "["})

        run_jobs(raise_errors=False)

        assert isinstance(result.result, DecodeError)

    def test_so_do_arguments_that_the_worker_cannot_read(self):
        result = tasks.add.delay(1, 2)
        ActiveJob.objects.update(payload={"envelope": {"$decimal": "x"}, "body": ""})

        run_jobs(raise_errors=False)

        assert result.state == "FAILURE"


class TestRevoking:
    @pytest.fixture(autouse=True)
    def _hooks(self, app):
        """Store the tasks' hooks, as migrate does in a project."""
        declare_hooks(connection, registry.hooks(queue="default", max_attempts=1))

    def test_a_waiting_task_is_cancelled_at_once_and_announced(self):
        announced = []

        def receive(request, terminated, **kwargs):
            announced.append((request.id, terminated))

        signals.task_revoked.connect(receive, sender=tasks.add._get_current_object())
        result = tasks.add.apply_async((1, 2), countdown=timedelta(days=30).total_seconds())

        result.revoke()

        assert (result.state, CompletedJob.objects.get().status) == ("REVOKED", "cancelled")
        run_jobs()
        assert announced == [(result.id, False)]

    def test_a_later_step_of_a_chain_does_not_run(self):
        result = (tasks.add.s(1, 1) | tasks.add.s(5)).delay()
        result.revoke()

        assert [run.outcome for run in run_jobs()] == ["completed", "cancelled"]
        assert tasks.events == [("add", 1, 1)]

    def test_a_revocation_expires(self, app):
        app.control.revoke("order-1")
        CeleryRevocation.objects.update(revoked_at=Now() - timedelta(days=8))
        tasks.add.apply_async((1, 2), task_id="order-1")

        assert [run.outcome for run in run_jobs()] == ["completed"]
        app.control.revoke("order-2")
        assert [one.key for one in CeleryRevocation.objects.all()] == ["order-2"]

    def test_stamps_revoke_waiting_and_future_tasks(self, app):
        def send(batch):
            signature = tasks.add.s(batch, 0)
            signature.stamp(batch=[batch, "all"])
            return signature.delay()

        waiting, other = send(1), send(2)
        app.control.revoke_by_stamped_headers({"batch": 1})
        assert CompletedJob.objects.count() == 1
        future = send(1)

        run_jobs()

        assert [one.state for one in (waiting, future, other)] == ["REVOKED", "REVOKED", "SUCCESS"]

    def test_an_operator_who_cancels_a_member_ends_its_chord(self, app):
        result = chord([tasks.add.s(1, 1), tasks.add.s(2, 2)], tasks.total.s(), app=app).delay()
        operations.cancel([ActiveJob.objects.earliest("id").id])

        run_jobs()

        assert result.ready()
        with pytest.raises(TaskRevokedError):
            result.parent.results[0].get()

    @pytest.mark.parametrize("how", ["revoked", "expired"])
    def test_a_redrive_overrules_the_revocation_and_the_expiry(self, how):
        result = tasks.add.apply_async((1, 2), expires=-1 if how == "expired" else None)
        job_id = ActiveJob.objects.get().id
        if how == "revoked":
            result.revoke()
        run_jobs()
        assert tasks.add.AsyncResult(result.id).state == "REVOKED"

        operations.redrive([job_id])
        run_jobs()

        assert tasks.add.AsyncResult(result.id).get() == 3

    def test_a_redrive_runs_a_failed_task_again(self, monkeypatch):
        result = tasks.fail.delay()
        (run,) = run_jobs(raise_errors=False)
        monkeypatch.setattr(tasks.fail, "run", lambda: "fixed")

        operations.redrive([run.id])
        run_jobs()

        assert result.get() == "fixed"
