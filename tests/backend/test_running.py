"""Tasks in a worker: their arguments, outcomes and signals."""

from __future__ import annotations

import sys
from datetime import timedelta

import pytest
from django.contrib.auth.models import Group
from django.test import override_settings

from django_pgjobs import Cancel
from django_pgjobs.adapters.compat import (
    TaskResultStatus,
    task_enqueued,
    task_finished,
    task_started,
)
from django_pgjobs.backend import PgJobsBackend
from django_pgjobs.exceptions import InvalidPayload, JobTimeout, PayloadTooLarge
from tests.app import tasks
from tests.fixtures.workers import wait_until

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("worker")]


@pytest.fixture(autouse=True)
def told():
    """Return what the receivers of Django's signals got, in order."""
    told = []

    def receive(signal, sender, task_result, **kwargs):
        assert sender is PgJobsBackend
        error = sys.exc_info()[0]
        told.append((NAMES[signal], task_result.status.value, task_result.attempts, error))

    for signal in NAMES:
        signal.connect(receive)
    yield told
    for signal in NAMES:
        signal.disconnect(receive)


NAMES = {task_enqueued: "enqueued", task_started: "started", task_finished: "finished"}


def run(task, *args, **kwargs):
    """Return the result of a task when it has finished."""
    result = task.enqueue(*args, **kwargs)

    def has_finished():
        result.refresh()
        return result.is_finished

    wait_until(has_finished, f"task {task.name} finishes")
    return result


@pytest.mark.parametrize("task", [tasks.echo, tasks.echo_async, tasks.echo_of_backport])
def test_the_return_value_goes_through_json(task, told):
    result = run(task, (1, 2), three={"four": None})

    assert result.return_value == [[[1, 2]], {"three": {"four": None}}]
    assert told == [
        ("enqueued", "READY", 0, None),
        ("started", "RUNNING", 1, None),
        ("finished", "SUCCESSFUL", 1, None),
    ]


def test_a_task_gets_its_result_in_the_context(worker):
    result = run(tasks.describe)

    assert result.return_value == [result.id, 1, [worker.worker_id], 0, []]


def test_a_coroutine_knows_its_result():
    result = run(tasks.describe_async)

    assert result.return_value == [result.id, 1]


@pytest.mark.slow
def test_a_failed_task_is_retried(told, worker):
    result = run(tasks.describe, succeeds_at=3)

    assert result.return_value == [result.id, 3, [worker.worker_id] * 3, 2, []]
    assert [error.exception_class for error in result.errors] == [tasks.Broken] * 2
    assert told == [
        ("enqueued", "READY", 0, None),
        ("started", "RUNNING", 1, None),
        ("started", "RUNNING", 2, None),
        ("started", "RUNNING", 3, None),
        ("finished", "SUCCESSFUL", 3, None),
    ]


@pytest.mark.parametrize(
    ("task", "error"),
    [(tasks.fail, tasks.Broken), (tasks.fail_async, tasks.Broken), (tasks.leave, SystemExit)],
)
def test_receivers_see_the_exception_of_the_final_failure(told, task, error):
    with options(max_attempts=2):
        result = run(task)

    assert (result.status, result.attempts) == (TaskResultStatus.FAILED, 2)
    assert [each.exception_class for each in result.errors] == [error] * 2
    assert told == [
        ("enqueued", "READY", 0, None),
        ("started", "RUNNING", 1, None),
        ("started", "RUNNING", 2, None),
        ("finished", "FAILED", 2, error),
    ]


def test_it_may_cancel_itself(told):
    result = run(tasks.cancel)

    assert [error.exception_class for error in result.errors] == [Cancel]
    assert told[-1] == ("finished", "FAILED", 1, Cancel)


@pytest.mark.slow
@pytest.mark.parametrize("task", [tasks.hang, tasks.hang_async])
def test_a_task_has_a_timeout(told, task):
    # The traceback only names the task if it has started by then.
    with options(max_attempts=1, timeout=timedelta(seconds=1)):
        result = run(task)

    assert [error.exception_class for error in result.errors] == [JobTimeout]
    assert "hang" in result.errors[0].traceback
    assert told[-1] == ("finished", "FAILED", 1, JobTimeout)


@pytest.mark.slow
@pytest.mark.parametrize("task", [tasks.swallow, tasks.swallow_async])
def test_a_task_that_swallows_its_timeout_fails(told, task):
    with options(max_attempts=1, timeout=timedelta(seconds=1)):
        result = run(task)

    assert result.status == TaskResultStatus.FAILED
    assert [error.exception_class for error in result.errors] == [JobTimeout]
    assert [one for one in told if one[0] == "finished"] == [("finished", "FAILED", 1, JobTimeout)]


@pytest.mark.parametrize(
    ("name", "error"),
    [("function", TypeError), ("nan", InvalidPayload), ("large", PayloadTooLarge)],
)
def test_an_unstorable_return_value_fails_without_a_retry(told, name, error):
    result = run(tasks.give, name)

    assert [each.exception_class for each in result.errors] == [error]
    assert told[-1] == ("finished", "FAILED", 1, error)


def test_a_return_value_may_be_long_and_contain_nul():
    assert run(tasks.give, "long with NUL").return_value == "x\0" * 100_000


@pytest.mark.slow
def test_a_failed_atomic_task_is_rolled_back():
    with options(atomic=True, max_attempts=1):
        assert run(tasks.add_group, "one").status == TaskResultStatus.SUCCESSFUL
        assert run(tasks.add_group, "two", then="broken").status == TaskResultStatus.FAILED

    assert [group.name for group in Group.objects.all()] == ["one"]


def options(**policies):
    """Give tasks options that they don't declare."""
    entry = {"BACKEND": "django_pgjobs.backend.PgJobsBackend", "OPTIONS": policies}
    return override_settings(TASKS={"default": entry})
