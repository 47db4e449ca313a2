"""A retry that costs no attempt has a limit or a growing delay, and stores its error."""

from __future__ import annotations

from datetime import timedelta
from types import SimpleNamespace

import pytest
from django.db import connections

from django_pgjobs import Limit, LimitExhausted, Snooze
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.outbox.deadlines import out_of_time_outcome
from django_pgjobs.states import Outcome
from django_pgjobs.store import migrations
from django_pgjobs.store.finish.finishing import UnsuccessfulEnding, end_attempts
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.worker.attempts import AttemptsInFlight
from django_pgjobs.worker.capacity import PoolLoad
from django_pgjobs.worker.run.outcomes.failures import requeued
from django_pgjobs.worker.run.starts import begin_attempt
from tests import factories
from tests.store import calls
from tests.worker.finishing import claim, write
from tests.worker.missing_column import migrate, read, read_in_saga
from tests.worker.running import call_handler

__all__ = ["migrate"]


GROWING = [0] * 10 + [2, 4, 8]


def last_attempt():
    return JobAttempt.objects.latest("claim")


@pytest.fixture
def repeat(connection):
    """Return a function that runs the only job again and again, and lists its delays."""

    def repeat(times, run=call_handler):
        delays = []
        while len(delays) < times and ActiveJob.objects.update(status="pending"):
            ending = run(claim(connection))
            if not isinstance(ending, UnsuccessfulEnding):
                break
            end_attempts(connection, [ending], worker_id=factories.WORKER, **calls.BACKOFF)
            delays.append(None if ending.delay is None else ending.delay.total_seconds())
        return delays

    return repeat


class TestMigrations:
    def test_the_wait_ends_and_keeps_the_error(self, migrate, declare, repeat):
        declare(max_attempts=2)(read).enqueue()

        assert len(repeat(30)) == 25 + 2
        assert CompletedJob.objects.get().status == "dead"
        assert all("session_data" in one.error_message for one in JobAttempt.objects.all())

    def test_a_step_uses_its_tries_after_the_wait(self, migrate, declare, repeat):
        declare(read_in_saga).enqueue()

        assert len(repeat(30)) == 25 + 1

    def test_an_app_that_a_router_keeps_out_is_not_awaited(self, migrate, declare, settings):
        router = SimpleNamespace(allow_migrate=lambda db, app, **hints: app != "sessions")
        settings.DATABASE_ROUTERS = [router]
        declare(read).enqueue()

        assert [run.outcome for run in run_jobs(raise_errors=False)] == ["failed"]

    @pytest.fixture
    def other(self, connection):
        """Add a database in which only an app of another project is migrated."""
        connection.execute("CREATE SCHEMA other")
        connection.execute("CREATE TABLE other.django_migrations AS SELECT 'a' app, 'b' AS name")
        options = {"OPTIONS": {"options": "-c search_path=other"}}
        connections.settings["other"] = connections.settings["default"] | options
        yield "other"
        # Both at once, or another fixture's cleanup would create the connection again.
        del connections.settings["other"], connections["other"]
        connection.execute("DROP SCHEMA other CASCADE")

    def test_another_database_waits_only_during_a_deploy(self, other, migrate):
        assert migrations._find_unapplied(other, 0) == "sessions.0001_initial"
        migrate()
        assert migrations._find_unapplied(other, 0) is None


def refuse():
    raise LimitExhausted("api", 30) from ValueError("Request too large")


def refuse_after_step(context):
    for number in range(context.claims):
        context.step(f"page {number}", int)
    refuse()


def refuse_after_cursor(context):
    context.save_cursor(context.claims)
    refuse()


class TestExhaustedLimits:
    def test_the_delay_doubles_up_to_an_hour(self, declare, repeat):
        declare(max_attempts=1)(refuse).enqueue()

        assert repeat(11) == [30, 30, 30, 60, 120, 240, 480, 960, 1920, 3600, 3600]
        assert "Request too large" in last_attempt().error_message
        assert last_attempt().error_class == "builtins.ValueError"

    def test_a_workflow_slows_down_as_early(self, declare, repeat):
        @declare(name="tests.ask")
        def ask(context):
            context.step("prepare", int)
            context.step("ask", refuse, max_attempts=3)

        ask.enqueue()

        assert repeat(6) == [30, 30, 30, 60, 120, 240]

    @pytest.mark.parametrize("handler", [refuse_after_step, refuse_after_cursor])
    def test_progress_keeps_the_delay_short(self, declare, repeat, handler):
        declare(handler).enqueue()

        assert repeat(5) == [30] * 5

    def test_an_oversized_request_leaves_the_limit_to_the_others(self, db, declare):
        @declare(name="tests.ask", limits=[Limit("api", per_minute=100, cost="tokens")])
        def ask(tokens):
            if tokens > 100:
                refuse()

        ask.enqueue(101)
        for _ in range(7):
            advance("1 hour")
            run_jobs()

        for _ in range(3):
            advance("61 seconds")
            ask.enqueue(100)
            assert [run.outcome for run in run_jobs()] == ["completed"]


def fail():
    raise ConnectionError


def fail_in_step(context):
    context.step("call", fail, max_attempts=20)


@pytest.mark.parametrize("handler", [fail, fail_in_step])
@pytest.mark.parametrize(("state", "delays"), [("open", GROWING), ("closed", [0] * 13)])
def test_failures_under_an_open_breaker_slow_down(declare, repeat, handler, state, delays):
    declare(name="tests.probe", breaker="bank", backoff=0, max_attempts=20)(handler).enqueue()
    factories.BreakerFactory(state=state, job_names=["tests.probe"])

    assert repeat(13) == delays


def test_an_event_that_is_always_postponed_slows_down(declare, repeat):
    declare(name="tests.postponed")(out_of_time_outcome).enqueue()

    assert repeat(13) == GROWING
    assert last_attempt().error_class == "builtins.TimeoutError"


def test_a_task_that_is_always_rejected_slows_down(declare, repeat):
    runs = pytest.importorskip("django_pgjobs.celery.runs")

    @declare(name="tests.rejected")
    def reject(context):
        run = runs.TaskRun(None, context, {})
        run.error, run.is_requeued = runs.Reject("Busy", requeue=True), True
        run.finish()

    reject.enqueue()

    assert repeat(13) == GROWING
    assert "Busy" in last_attempt().error_message


def test_a_snooze_stays_as_the_handler_chose_it(declare, repeat):
    @declare(name="tests.poll", max_attempts=1)
    def poll():
        raise Snooze(1)

    poll.enqueue()

    assert repeat(13) == [1] * 13


@pytest.mark.parametrize(("has_begun", "delays"), [(True, GROWING), (False, [0] * 13)])
def test_a_handler_that_is_always_interrupted_slows_down(repeat, has_begun, delays):
    def interrupt(attempt):
        begin_attempt([attempt] if has_begun else [])
        return requeued(attempt)

    factories.pending_job()

    assert repeat(13, interrupt) == delays


def test_a_job_that_is_always_lost_before_its_start_backs_off(connection):
    for _ in range(2):
        factories.running_job(max_attempts=1, losses=20, lease_expired_by=timedelta(seconds=1))
    ActiveJob.objects.update(attempt=0)

    calls.reap(connection)

    job = ActiveJob.objects.earliest("id")
    assert job.scheduled_at > JobAttempt.objects.get(job_id=job.id).finished_at


def test_a_failure_counts_although_the_database_rejects_its_message(connection):
    factories.pending_job()
    attempt = claim(connection)
    job_id, token = attempt.key
    error = {"error_class": "ValueError", "error_message": "\0"}
    failure = UnsuccessfulEnding(id=job_id, fence_token=token, outcome=Outcome.FAILED, **error)

    write(AttemptsInFlight({"threads": PoolLoad(1)}), [(attempt, failure)])

    assert (last_attempt().outcome, last_attempt().error_class) == ("failed", "ValueError")
