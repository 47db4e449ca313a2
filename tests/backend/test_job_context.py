"""A running task reports progress and sees its cancellation, and still runs on other backends."""

from __future__ import annotations

from uuid import UUID

import pytest
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs import JobContext, JobProgress, get_job
from django_pgjobs.adapters.compat import TaskResultStatus
from django_pgjobs.handler.context import mark_cancelled, reported_progress
from django_pgjobs.operations import cancel
from django_pgjobs.parsing import parse_id
from django_pgjobs.testing import run_jobs
from tests.app import export_tasks as tasks
from tests.fixtures.workers import wait_until

FEATURES = ["step", "save_cursor", "cursor"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("task", "backend"),
    [
        (tasks.export_until_cancelled, "default"),
        (tasks.aexport_until_cancelled, "default"),
        (tasks.export_until_cancelled, "apart"),
    ],
    ids=["threads", "async", "processes"],
)
def test_a_running_task_reports_progress_and_sees_its_cancellation(worker, task, backend):
    result = task.using(backend=backend).enqueue()
    try:
        wait_until(lambda: get_job(result).progress, "the task reports progress")
        progress = get_job(result).progress
    finally:
        cancellation = cancel(result)
    wait_until(lambda: get_job(result).is_finished, "the task stops")

    result.refresh()
    assert progress == JobProgress(1, 4, "Reading")
    assert cancellation.requested == [parse_id(result)]
    assert get_job(result).status == "cancelled"
    assert result.status is TaskResultStatus.FAILED


@pytest.mark.quick
def test_a_task_gets_the_context_of_its_own_job(db):
    result = tasks.export.enqueue()

    (run,) = run_jobs()

    assert run.result["id"] == parse_id(result)
    assert (run.result["has_job"], run.result["is_cancelled"]) == (True, False)
    assert run.output == "Exported"


@pytest.mark.quick
def test_the_same_task_runs_on_the_immediate_backend_without_a_database():
    export = tasks.export.using(backend="immediate")

    first, second = export.enqueue().return_value, export.enqueue().return_value

    assert UUID(first.pop("uid")) != UUID(second["uid"])
    assert first == {
        "id": 0,
        "name": export.module_path,
        "is_cancelled": False,
        "is_scheduled": False,
        "parents": 0,
        "has_job": False,
    }


def test_an_immediate_task_inside_a_job_leaves_that_job_alone(db, declare):
    seen = {}

    @declare
    def outer(context: JobContext):
        mark_cancelled(context)
        seen.update(tasks.export.using(backend="immediate").enqueue().return_value)
        seen["progress"] = reported_progress(context)

    outer.enqueue()
    (run,) = run_jobs()

    assert (seen["is_cancelled"], seen["progress"], run.output) == (False, None, "")


@pytest.mark.parametrize("feature", FEATURES)
def test_cursors_and_steps_work_in_a_job(db, feature):
    tasks.resume.enqueue(feature)

    assert [run.result for run in run_jobs()] == [1]


@pytest.mark.parametrize("feature", FEATURES)
def test_cursors_and_steps_are_refused_on_another_backend(feature):
    result = tasks.resume.using(backend="immediate").enqueue(feature)

    (error,) = result.errors
    assert error.exception_class is ImproperlyConfigured
    assert tasks.resume.module_path in error.traceback
