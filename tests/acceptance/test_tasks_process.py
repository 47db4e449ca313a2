"""Tasks of ``django.tasks`` in real workers that haven't imported them."""

from __future__ import annotations

import re

import pytest

from django_pgjobs.adapters.compat import TaskResultStatus
from django_pgjobs.exceptions import LeaseLost, ProcessDied
from tests import factories
from tests.app import tasks
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive

LINE = re.compile(r"Task id=(\S+) path=(\S+) state=(\w+)")


def finished(result):
    """Return a result when its task has finished."""

    def has_finished():
        result.refresh()
        return result.is_finished

    wait_until(has_finished, f"task {result.id} finishes")
    return result


def states(process, result):
    """Return what Django has logged about a task, on receipt of its signals."""
    return [state for task, _, state in LINE.findall(process.output()) if task == result.id]


@pytest.mark.slow
def test_a_worker_finds_tasks_that_it_has_not_imported(processes):
    worker = processes.worker()

    results = [task.enqueue(1) for task in (tasks.echo, tasks.echo_async)]

    for result in results:
        assert finished(result).return_value == [[1], {}]
        assert states(worker, result) == ["RUNNING", "SUCCESSFUL"]


def test_a_job_name_that_is_not_a_task_does_no_harm(processes):
    names = ("this.s", "os.abort", "tests.app.trap.task", "tests.app.tasks.Broken", "no", "@", "")
    for name in filter(None, names):
        factories.pending_job(job_name=name)
    worker = processes.worker()

    assert finished(tasks.echo.enqueue()).status == TaskResultStatus.SUCCESSFUL
    wait_until(
        lambda: processes.value("SELECT count(*) FROM job_attempts") == len(names) - 1,
        "every other job is given back",
    )

    assert "module of a task: tests.app.trap" in worker.output()
    # Nothing but the module of an installed app was imported.
    assert "Beautiful is better than ugly" not in worker.output()


def test_a_task_may_have_a_process_of_its_own(processes):
    worker = processes.worker()

    first, second = (
        finished(tasks.identify.using(backend="apart").enqueue()).return_value for _ in range(2)
    )
    crashed = finished(tasks.crash.using(backend="apart").enqueue())

    assert first == second != worker.pid
    assert [error.exception_class for error in crashed.errors] == [ProcessDied]
    assert states(worker, crashed) == ["RUNNING", "FAILED"]


def test_a_worker_that_reports_a_crash_keeps_no_connection(processes):
    """Receivers of its signals use the ORM in a thread that runs no handler."""
    result = tasks.crash.using(backend="apart").enqueue()
    others = processes.value("SELECT array_agg(pid) FROM pg_stat_activity")

    processes.worker()
    finished(result)

    left = """
        SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = '' AND pid <> ALL (%s)
    """
    wait_until(lambda: processes.value(left, others) == 0, "no connection of Django's is left")


@pytest.mark.slow
def test_maintenance_reports_a_task_whose_worker_has_died(processes):
    result = tasks.hang.using(backend="reports").enqueue()
    maintenance, worker = processes.maintenance(), processes.worker()
    wait_until(lambda: states(worker, result) == ["RUNNING"], "the task starts")

    worker.kill()

    assert [error.exception_class for error in finished(result).errors] == [LeaseLost]
    wait_until(lambda: states(maintenance, result) == ["FAILED"], "maintenance reports it")
