"""A task goes wherever a job goes, and its result wherever a handle does."""

from __future__ import annotations

from dataclasses import replace
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.template import Context, Template

from django_pgjobs import get_job, get_jobs, monitoring, operations, views
from django_pgjobs.backend.results import find_result
from django_pgjobs.exceptions import InvalidOption, JobNotFound, OperationError
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.parsing import parse_id
from django_pgjobs.testing import enqueued, run_jobs
from tests.app import tasks
from tests.app.export_tasks import export, nudge, remind_of_backport
from tests.app.jobs import noop

pytestmark = pytest.mark.usefixtures("db")


@pytest.fixture
def lookalike():
    """Return another backend's result, whose id is that of an unrelated job."""
    return replace(tasks.stay.enqueue(), id=str(noop.enqueue().id))


def ids(jobs):
    return [find_result(job.pk).id for job in jobs.order_by("pk")]


def render(tag, result):
    return Template(f"{{% load pgjobs %}}{{% {tag} result %}}").render(Context({"result": result}))


@pytest.mark.quick
@pytest.mark.parametrize("task", [nudge, remind_of_backport], ids=["django", "backport"])
def test_a_result_is_cancelled_and_redriven(task):
    result, other = task.enqueue(1), task.enqueue(2)

    assert operations.cancel(result).cancelled == [parse_id(result)]
    assert get_job(result).status == "cancelled"
    assert ids(CompletedJob.objects.of_job(task)) == [result.id]
    assert ids(ActiveJob.objects.of_job(task)) == [other.id]

    assert operations.redrive([result]).redriven == [parse_id(result)]


def test_a_result_is_looked_up_and_diagnosed():
    first, second = nudge.enqueue(1), nudge.enqueue(2)

    assert list(get_jobs([second, first])) == [parse_id(second), parse_id(first)]
    assert monitoring.diagnose(first).job_id == parse_id(first)


def test_a_job_waits_for_a_task():
    result = nudge.enqueue(1)
    child = noop.using(after=result, priority=100).enqueue()

    assert child.status == "blocked"
    assert [run.id for run in run_jobs()] == [parse_id(result), child.id]


def test_a_result_has_a_progress_bar_and_output(client):
    result = export.enqueue()
    url = views.progress_url(result)

    assert "data-" in render("job_progress", result)
    assert client.get(url, headers={"Accept": "application/json"}).json()["state"] == "waiting"
    run_jobs()
    assert client.get(url, headers={"Accept": "application/json"}).json()["state"] == "done"
    assert client.get(views.output_url(result)).json()["text"] == "Exported"
    assert "Exported" in render("job_output", result)


@pytest.mark.parametrize(
    ("use", "error"),
    [
        (operations.cancel, OperationError),
        (operations.force_stop, OperationError),
        (get_job, JobNotFound),
        (monitoring.diagnose, ValueError),
        (views.progress_url, ValueError),
        (views.output_url, ValueError),
        (lambda result: noop.using(after=result), InvalidOption),
    ],
)
def test_a_result_of_another_backend_never_selects_a_job(lookalike, use, error):
    with pytest.raises(error, match="ImmediateBackend"):
        use(lookalike)

    assert get_job(lookalike.id).status == "pending"


def test_a_result_of_another_backend_shows_nothing(lookalike):
    assert get_jobs([lookalike]) == {}
    assert render("job_progress", lookalike).strip() == ""
    assert render("job_output", lookalike).strip() == ""


def test_the_jobs_of_a_task_include_those_on_other_backends():
    routed = nudge.using(backend="reports")
    first, second = nudge.enqueue(1), routed.enqueue(2)
    remind_of_backport.enqueue(3)

    assert ids(ActiveJob.objects.of_job(nudge)) == [first.id, second.id]
    assert ids(ActiveJob.objects.of_job(routed)) == [second.id]
    assert ids(ActiveJob.objects.of_job(nudge.module_path)) == [first.id]


def test_a_task_is_cancelled_by_an_argument():
    wanted = [nudge.enqueue(7), nudge.using(backend="reports").enqueue(customer_id=7)]
    nudge.enqueue(8, 7)

    operations.cancel(ActiveJob.objects.of_job(nudge).filter(payload__customer_id=7))

    assert ids(CompletedJob.objects.all()) == [result.id for result in wanted]


def test_a_task_is_paused_and_resumed():
    nudge.enqueue(1)

    assert operations.pause_job(nudge)
    assert run_jobs() == []
    assert operations.resume_job(nudge.module_path)


def test_an_operator_enqueues_a_task_with_its_options():
    task = nudge.using(queue_name="mail", priority=5)

    operations.enqueue(task, {"customer_id": 7}, priority=9)

    assert list(ActiveJob.objects.values_list("queue_name", "priority")) == [("mail", 9)]
    assert [run.result for run in run_jobs()] == [[7, 3, []]]


def test_jobs_are_moved_to_a_task():
    result = remind_of_backport.enqueue(7)

    operations.move(result, job=nudge)

    assert enqueued(nudge) == [{"customer_id": 7}]


def test_the_errors_of_a_task_are_grouped():
    tasks.fail.enqueue()
    run_jobs(raise_errors=False)

    assert len(monitoring.error_groups(job=tasks.fail)) == 1
    assert monitoring.error_groups(job=nudge) == []


def test_a_command_takes_a_task_and_a_result():
    first, second = nudge.enqueue(1), remind_of_backport.enqueue(2)
    third = export.enqueue()

    call_command("pgjobs_cancel", job=nudge, interactive=False, stdout=StringIO())
    call_command("pgjobs_cancel", id=[second], interactive=False, stdout=StringIO())

    assert ids(CompletedJob.objects.all()) == [first.id, second.id]
    assert ids(ActiveJob.objects.all()) == [third.id]


@pytest.mark.parametrize(
    ("use", "error"),
    [
        (lambda task: ActiveJob.objects.of_job(task), TypeError),  # noqa: PLW0108
        (operations.pause_job, OperationError),
        (operations.enqueue, OperationError),
        (lambda task: monitoring.error_groups(job=task), TypeError),
        (lambda task: call_command("pgjobs_cancel", job=task), CommandError),
    ],
    ids=["of_job", "pause_job", "enqueue", "error_groups", "command"],
)
def test_a_task_of_another_backend_is_refused(use, error):
    with pytest.raises(error, match="ImmediateBackend"):
        use(tasks.stay)
