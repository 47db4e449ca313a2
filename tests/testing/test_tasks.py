"""Tasks of Django's framework are jobs to a test."""

from __future__ import annotations

import pytest

from django_pgjobs.adapters.compat import TaskResultStatus
from django_pgjobs.testing import (
    assert_enqueued,
    assert_not_enqueued,
    eager_jobs,
    enqueued,
    run_jobs,
)
from tests.app import tasks

pytestmark = pytest.mark.usefixtures("both_kinds")


@pytest.mark.parametrize("task", [tasks.echo, tasks.echo_async], ids=["def", "async def"])
def test_a_task_runs_and_has_its_result(task):
    result = task.enqueue(1, two=2)

    (run,) = run_jobs()

    result.refresh()
    assert result.status is TaskResultStatus.SUCCESSFUL
    assert result.return_value == [[1], {"two": 2}] == run.result


def test_what_was_enqueued_is_found_by_the_path_of_a_task():
    path = tasks.echo.module_path
    tasks.echo.enqueue(1, two=2)

    assert enqueued(path) == [{"args": [1], "kwargs": {"two": 2}}]
    assert_enqueued(path, args=[1])
    assert_not_enqueued(path, args=[2])


def test_a_task_runs_at_once_in_eager_mode():
    with eager_jobs():
        result = tasks.echo.enqueue(1)

    result.refresh()
    assert result.status is TaskResultStatus.SUCCESSFUL
