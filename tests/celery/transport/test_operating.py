"""Tasks that an operator moves or cancels, and failures outside a task's own code."""

from __future__ import annotations

from datetime import timedelta

import pytest
from celery import signals
from celery.exceptions import WorkerLostError

from django_pgjobs import operations
from django_pgjobs.celery.moving.periodic_tasks import _find_job
from django_pgjobs.exceptions import OperationError
from django_pgjobs.handler.context import running_job
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.monitoring.status.job_problems import renamed_job_advice
from django_pgjobs.operations.actions.forecasts import was_interrupted
from django_pgjobs.testing import advance, run_jobs

from . import tasks

pytestmark = pytest.mark.django_db


def move_to(queue):
    operations.move([ActiveJob.objects.get().id], queue=queue)


class TestMoving:
    @pytest.mark.parametrize("options", [{}, {"throw": False}, {"priority": 3}])
    @pytest.mark.parametrize(
        "route", [{"queue": "typo"}, {"exchange": "news", "routing_key": "feed.1"}]
    )
    def test_a_retry_stays_in_the_new_queue(self, route, options):
        tasks.flaky.apply_async([1], options, **route)
        move_to("mail")
        (first,) = run_jobs()

        advance(timedelta(minutes=2))
        (second,) = run_jobs()

        assert (second.job.queue_name, tasks.events[-1]) == ("mail", ("flaky", 1, False))
        assert (first.id == second.id) == (not options)

    def test_also_if_the_app_may_not_send_to_that_queue(self, app, monkeypatch):
        tasks.flaky.delay(1)
        move_to("undeclared")
        monkeypatch.setattr(app.amqp.queues, "create_missing", False)

        (run,) = run_jobs()

        assert (run.job.status, run.job.queue_name) == ("retryable", "undeclared")

    def test_the_advice_on_an_unknown_name_covers_tasks(self):
        assert "Celery task" in renamed_job_advice("shop.old")


class TestCancelling:
    def test_a_task_that_returns_before_it_is_killed_is_completed(self, monkeypatch):
        monkeypatch.setattr(tasks.late, "run", lambda: operations.cancel(running_job().id) and 1)
        tasks.late.apply_async(link=tasks.add.s(2))

        run_jobs()

        assert CompletedJob.objects.of_job("shop.late").get().status == "completed"

    def test_no_redrive_is_advised_for_a_task_that_went_on(self, monkeypatch):
        monkeypatch.setattr(
            tasks.late, "run", lambda: int(operations.force_stop(running_job().id))
        )
        result = tasks.late.apply_async(link=tasks.add.s(2))

        run_jobs(raise_errors=False)

        job = CompletedJob.objects.of_job("shop.late").get()
        assert (job.status, result.state) == ("cancelled", "SUCCESS")
        assert tasks.events == [("add", 1, 2)]
        assert "SUCCESS" in str(diagnose(job.id))
        assert "pgjobs_redrive" not in str(diagnose(job.id))

    @pytest.mark.parametrize("how", ["cancelled", "expired"])
    def test_but_for_one_that_never_ran(self, how):
        tasks.add.apply_async((1, 2), expires=-1)
        job_id = ActiveJob.objects.get().id
        operations.cancel(job_id) if how == "cancelled" else run_jobs()

        assert "pgjobs_redrive" in str(diagnose(job_id))
        assert not was_interrupted(CompletedJob.objects.get(pk=job_id))


@pytest.mark.filterwarnings("ignore:Exception raised outside body")
def test_an_error_in_the_failure_handler_is_not_reported_as_a_lost_worker(monkeypatch):
    errors = []

    def receive(exception, **kwargs):
        errors.append(type(exception))

    signals.task_failure.connect(receive, sender=tasks.fail._get_current_object())
    monkeypatch.setattr(tasks.fail, "on_failure", lambda *args: 1 / 0)
    result = tasks.fail.delay()

    (run,) = run_jobs(raise_errors=False)

    assert (type(run.error), type(result.result), *errors) == (ZeroDivisionError,) * 3


@pytest.fixture
def sentry_events():
    sentry_sdk = pytest.importorskip("sentry_sdk")
    events = []

    class Transport(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            events.extend(item for item in envelope.items if item.type == "event")

    client = sentry_sdk.Client(transport=Transport(), release="test", default_integrations=False)
    sentry_sdk.Scope.get_global_scope().set_client(client)
    yield events
    sentry_sdk.Scope.get_global_scope().set_client(None)
    client.close()


@pytest.mark.parametrize(("throws", "count"), [((KeyError,), 0), ((OSError,), 1)])
def test_expected_exceptions_do_not_reach_sentry(monkeypatch, sentry_events, throws, count):
    monkeypatch.setattr(tasks.fail, "throws", throws)
    tasks.fail.delay()
    tasks.rejected.delay(False)

    assert [run.job.status for run in run_jobs(raise_errors=False)] == ["dead", "dead"]
    assert len(sentry_events) == count


def test_a_lost_task_is_not_logged_again_by_celery(caplog):
    result = tasks.ignored.delay()
    run_jobs(crash_after="handler")
    advance(timedelta(minutes=2))

    run_jobs()

    assert isinstance(result.result, WorkerLostError)
    assert not [one for one in caplog.records if one.name == "celery.worker.request"]


def test_beat_entries_are_imported_for_jobs_only():
    with pytest.raises(OperationError, match=r"shop\.add is a Celery task"):
        _find_job("shop.add")
