"""Enqueueing tasks and reading their results."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from threading import Event

import pytest
from asgiref.sync import async_to_sync
from django.db import connection, transaction
from django.test import override_settings
from django.utils import timezone

from django_pgjobs import Cancel, enqueue
from django_pgjobs.adapters.compat import (
    InvalidTask,
    TaskResultDoesNotExist,
    TaskResultStatus,
    task_backends,
    task_enqueued,
)
from django_pgjobs.backend import PgJobsBackend
from django_pgjobs.backend.results import find_result, running_result
from django_pgjobs.backend.tasks import copy_task
from django_pgjobs.exceptions import InvalidPayload
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations.actions.erasure import Person, erase
from django_pgjobs.parsing import parse_id
from django_pgjobs.states import Outcome
from django_pgjobs.store.operations.administer import cancel_jobs
from django_pgjobs.store.operations.redrives import redrive_jobs
from django_pgjobs.worker.attempts import build_context
from tests.app import tasks
from tests.factories import WORKER
from tests.store.calls import claim_jobs, complete, end

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

PATH = "tests.app.tasks"
BACKEND = "django_pgjobs.backend.PgJobsBackend"


def configured(**entry):
    """Override the default backend's entry in ``TASKS``."""
    return override_settings(TASKS={"default": {"BACKEND": BACKEND, **entry}})


@pytest.fixture
def enqueued():
    """Return the results that ``task_enqueued`` receivers got."""
    told = []

    def receive(sender, task_result, **kwargs):
        told.append((sender, task_result))

    task_enqueued.connect(receive)
    yield told
    task_enqueued.disconnect(receive)


class TestEnqueue:
    def test_a_task_is_a_job_named_after_its_path(self):
        result = tasks.echo.enqueue(1, two=3)

        job = ActiveJob.objects.get()
        assert (job.job_name, job.id) == (f"{PATH}.echo", parse_id(result))
        assert job.payload == {"args": [1], "kwargs": {"two": 3}}

    def test_the_result_matches_what_was_enqueued(self):
        run_after = timezone.now() + timedelta(hours=1)
        task = tasks.echo.using(priority=-100, queue_name="mail", run_after=run_after)

        result = task.enqueue((1, 2), text="three")

        assert (result.status, result.attempts) == (TaskResultStatus.READY, 0)
        assert result.args == [[1, 2]]
        assert result.task == task
        assert tasks.echo.get_result(result.id) == result

    def test_the_result_is_found_without_use_tz(self, settings):
        settings.USE_TZ = False

        result = tasks.echo.using(run_after=datetime(2100, 1, 1)).enqueue()

        assert result.enqueued_at.tzinfo is None
        assert tasks.echo.get_result(result.id) == result

    def test_a_deferred_task_waits_until_run_after(self):
        run_after = datetime(2100, 1, 1, tzinfo=UTC)

        tasks.echo.using(run_after=run_after).enqueue()

        job = ActiveJob.objects.get()
        assert (job.status, job.scheduled_at) == ("scheduled", run_after)

    def test_a_rollback_discards_the_task(self):
        with transaction.atomic():
            result = tasks.echo.enqueue()
            transaction.set_rollback(True)

        with pytest.raises(TaskResultDoesNotExist):
            tasks.echo.get_result(result.id)

    def test_urgent_tasks_are_claimed_first(self):
        results = [tasks.echo.using(priority=priority).enqueue() for priority in (-100, 100, 0)]

        claimed = claim_jobs(connection).jobs

        by_priority = [parse_id(results[index]) for index in (1, 2, 0)]
        assert [job.id for job in claimed] == by_priority

    def test_receivers_get_what_the_caller_gets(self, enqueued):
        result = tasks.echo.enqueue()

        assert enqueued == [(PgJobsBackend, result)]

    def test_a_receiver_that_raises_does_no_harm(self):
        def receive(**kwargs):
            raise RuntimeError

        task_enqueued.connect(receive)
        try:
            assert tasks.echo.get_result(tasks.echo.enqueue().id)
        finally:
            task_enqueued.disconnect(receive)

    def test_a_receiver_that_breaks_the_transaction_fails_the_enqueue(self, tables):
        def receive(**kwargs):
            with connection.cursor() as cursor:
                cursor.execute("SELECT 1 / 0")

        task_enqueued.connect(receive)
        try:
            with pytest.raises(transaction.TransactionManagementError, match="not enqueued"):
                tasks.echo.enqueue()
        finally:
            task_enqueued.disconnect(receive)

        assert not ActiveJob.objects.exists()

    @pytest.mark.parametrize(
        ("argument", "error", "message"),
        [
            (datetime(2026, 1, 1), TypeError, "Unsupported type"),
            ({1, 2}, TypeError, "Unsupported type"),
            (float("nan"), InvalidPayload, "nan"),
            ("a\x00b", InvalidPayload, "NUL"),
        ],
    )
    def test_arguments_that_are_not_json_are_rejected_before_writing(
        self, enqueued, argument, error, message
    ):
        with pytest.raises(error, match=message):
            tasks.echo.enqueue(argument)

        assert (ActiveJob.objects.count(), enqueued) == (0, [])

    def test_a_task_that_workers_cannot_import_is_rejected(self):
        with pytest.raises(InvalidTask, match=f"{PATH}.plain"):
            tasks.renamed.enqueue()

    def test_a_task_can_be_enqueued_by_job_name(self):
        tasks.echo.enqueue()
        job = enqueue(f"{PATH}.echo", {"args": [1]})

        assert find_result(job.id).args == [1]


class TestPolicies:
    """A task's own options override the backend's ``OPTIONS``."""

    @configured(OPTIONS={"max_attempts": 7})
    def test_backend_options_apply_to_all_its_tasks(self):
        tasks.echo.enqueue()

        assert ActiveJob.objects.get().max_attempts == 7

    @configured(OPTIONS={"max_attempts": 7})
    def test_a_task_overrides_backend_options(self):
        task = copy_task(tasks.echo, max_attempts=2)

        assert task_backends["default"].define(task).max_attempts == 2

    @configured(OPTIONS={"atomic": True})
    def test_a_task_can_turn_off_a_backend_option(self):
        assert not task_backends["default"].define(copy_task(tasks.echo, atomic=False)).atomic

    @configured(QUEUES=[])
    def test_the_job_has_the_queue_and_priority_of_its_task(self):
        task = copy_task(tasks.echo, queue_name="mail", priority=5)

        definition = task_backends["default"].define(task)

        assert (definition.queue, definition.priority) == ("mail", 5)

    def test_the_options_of_the_target_backend_apply(self):
        result = tasks.echo.using(backend="reports").enqueue()

        job = ActiveJob.objects.get()
        assert (job.job_name, job.max_attempts) == (f"{PATH}.echo@reports", 1)
        assert result.backend == "reports"

    @pytest.mark.parametrize(
        ("entry", "message"),
        [
            ({"OPTIONS": {"max_attemps": 3}}, "'max_attemps'.* max_attempts, "),
            ({"OPTIONS": {"timeout": "soon"}}, "timeout: .soon."),
            ({"QUEUES": ["default", "a b"]}, "queue .*'a b'"),
        ],
    )
    def test_invalid_options_are_rejected(self, entry, message):
        with configured(**entry):
            (error,) = task_backends["default"].check()
            with pytest.raises(InvalidTask, match=message):
                tasks.echo.enqueue()

        assert error.id == "pgjobs.E005"
        assert error.msg.startswith("TASKS['default']: ")
        assert re.search(message, error.msg)

    def test_without_our_tables_the_check_fails(self, settings):
        settings.INSTALLED_APPS = ["tests.app"]

        (error,) = task_backends["default"].check()

        assert error.id == "pgjobs.E006"


class TestResult:
    """Results of tasks in each state, read from the rows of their jobs."""

    def test_while_it_runs(self):
        result = tasks.echo.enqueue()
        begin()

        result.refresh()

        assert (result.status, result.worker_ids) == (TaskResultStatus.RUNNING, [WORKER])
        assert result.started_at == result.last_attempted_at > result.enqueued_at
        assert result.finished_at is None

    def test_a_worker_knows_it_without_a_query(self, django_assert_num_queries):
        result = tasks.echo.using(priority=5, run_after=datetime(2000, 1, 1, tzinfo=UTC)).enqueue()
        context = build_context(begin(), WORKER, Event())
        context.arguments = {"args": [], "kwargs": {}}

        with django_assert_num_queries(0):
            running = running_result(context)

        result.refresh()
        assert running == result

    def test_when_only_a_dead_child_process_decoded_the_arguments(self):
        """The worker reports a task whose process has died, and has decoded nothing."""
        result = tasks.echo.enqueue(1)
        context = build_context(begin(), WORKER, Event())

        running = running_result(context)

        result.refresh()
        assert (running, running.args) == (result, [1])

    def test_when_it_has_succeeded(self):
        result = tasks.echo.enqueue()
        complete(connection, begin(), result='{"$float":"1e+16"}')

        result.refresh()

        assert (result.status, result.return_value) == (TaskResultStatus.SUCCESSFUL, 1e16)
        assert result.finished_at > result.started_at
        assert result.errors == []

    def test_each_failed_attempt_leaves_an_error_and_a_worker(self):
        result = tasks.echo.enqueue()
        for worker in ("worker-a", "worker-b"):
            fail(begin(worker), worker=worker, traceback=f"of {worker}")

        result.refresh()

        assert result.status == TaskResultStatus.READY
        assert result.worker_ids == ["worker-a", "worker-b"]
        assert [error.exception_class for error in result.errors] == [ValueError, ValueError]
        assert [error.traceback for error in result.errors] == ["of worker-a", "of worker-b"]
        assert result.last_attempted_at > result.started_at

    def test_requeued_attempts_do_not_count(self):
        result = tasks.echo.enqueue()
        for outcome in (Outcome.RELEASED, Outcome.SNOOZED):
            end(connection, begin(), outcome, delay=timedelta(0))

        result.refresh()

        assert (result.attempts, result.errors, result.started_at) == (0, [], None)

    def test_a_redrive_resets_the_attempts(self):
        result = tasks.echo.enqueue()
        fail(begin(), may_retry=False)
        result.refresh()
        assert (result.status, len(result.errors)) == (TaskResultStatus.FAILED, 1)

        redrive_jobs(connection, [parse_id(result)])

        result.refresh()
        assert (result.status, result.attempts) == (TaskResultStatus.READY, 0)

    def test_cancelled_while_it_ran(self):
        result = tasks.echo.enqueue()
        end(connection, begin(), Outcome.CANCELLED)

        result.refresh()

        assert (result.status, result.attempts) == (TaskResultStatus.FAILED, 1)
        assert [error.exception_class for error in result.errors] == [Cancel]

    def test_cancelled_before_it_ran(self):
        result = tasks.echo.enqueue()
        cancel_jobs(connection, [parse_id(result)], reason="by an operator")

        result.refresh()

        assert (result.status, result.attempts) == (TaskResultStatus.FAILED, 0)
        assert [error.exception_class for error in result.errors] == [Cancel]
        assert "by an operator" in result.errors[0].traceback

    def test_erased(self):
        result = tasks.echo.enqueue("jane@example.com")
        erase(None, Person(text="jane@example.com"))

        found = tasks.echo.get_result(result.id)

        assert (found.status, found.args, found.kwargs) == (TaskResultStatus.FAILED, [], {})

    def test_of_a_queue_that_was_removed_from_the_backend(self):
        result = tasks.echo.using(queue_name="mail").enqueue()

        with configured(QUEUES=["default"]):
            assert tasks.echo.get_result(result.id) == result

    def test_in_async_code(self):
        async def use():
            result = await tasks.echo_async.aenqueue(1)
            assert await tasks.echo_async.aget_result(result.id) == result
            await result.arefresh()
            return result.args

        assert async_to_sync(use)() == [1]

    @pytest.mark.parametrize("result_id", ["", "x", "0", "-1", "1.5", "9" * 30, "9" * 5000])
    def test_of_no_task(self, result_id):
        with pytest.raises(TaskResultDoesNotExist):
            tasks.echo.get_result(result_id)

    def test_of_a_plain_job(self):
        with pytest.raises(TaskResultDoesNotExist):
            tasks.echo.get_result(str(enqueue("tests.noop").id))

    def test_of_another_backend(self):
        result = tasks.echo.using(backend="reports").enqueue()

        with pytest.raises(TaskResultDoesNotExist):
            tasks.echo.get_result(result.id)

    def test_of_a_task_that_is_gone(self, monkeypatch):
        result = tasks.echo.enqueue()
        monkeypatch.delattr(tasks, "echo")

        with pytest.raises(TaskResultDoesNotExist):
            task_backends["default"].get_result(result.id)


def begin(worker=WORKER):
    """Return the only job, claimed."""
    connection.cursor().execute("UPDATE jobs_active SET status = 'pending'")
    (job,) = claim_jobs(connection, worker_id=worker).jobs
    return job


def fail(job, **values):
    """Let an attempt fail."""
    end(connection, job, error_class="builtins.ValueError", delay=timedelta(0), **values)
