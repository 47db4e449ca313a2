"""Tasks in a real worker, which finds the app by itself."""

from __future__ import annotations

import signal

import pytest
from celery import chord
from celery.exceptions import TaskRevokedError, TimeLimitExceeded, WorkerLostError

from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.testing import run_jobs
from tests.celery.transport.workers import configure, error_of, events
from tests.fixtures.workers import PATIENCE, wait_until

from . import tasks

__all__ = ["events"]

pytestmark = pytest.mark.exhaustive


@pytest.mark.slow
def test_a_worker_runs_workflows_and_sends_the_signals(app, processes, events):
    worker = processes.worker("--queues=celery")
    header = [tasks.count_down.s(2), tasks.soft.s(), tasks.add.s(1, 2)]

    results = chord(header, tasks.add.s(["end"]), app=app).delay().get(PATIENCE)

    assert results == ["done", "cleaned up", 3, "end"]
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0
    assert [name for pid, name in events() if pid == worker.pid] == [
        "celeryd_init",
        "worker_init",
        "worker_ready",
        "worker_shutting_down",
        "worker_shutdown",
    ]
    assert [name for pid, name in events() if pid != worker.pid] == [
        "celeryd_init",
        "worker_init",
        "worker_process_init",
        "add",
        "add",
        "worker_process_shutdown",
    ]


def test_a_chain_continues_although_a_task_left_its_connection_busy(processes, events):
    processes.worker("--queues=celery")

    assert (tasks.busy.si() | tasks.add.si(1, 2)).delay().get(PATIENCE) == 3


def test_a_hard_time_limit_kills_a_task_that_holds_the_gil(processes, events):
    configure(processes, task_time_limit=0.2)
    processes.worker("--queues=celery")

    assert isinstance(error_of(tasks.hard.delay()), TimeLimitExceeded)

    assert JobAttempt.objects.get(job_name="shop.hard").outcome == "timeout"


def test_a_task_that_outlasts_the_shutdown_timeout_does_not_run_again(processes, events):
    result = tasks.hang.delay()
    worker = processes.worker("--queues=celery", durations={"SHUTDOWN_TIMEOUT": 0.1})
    wait_until(lambda: events("hang"), "the task starts")

    worker.send(signal.SIGTERM)
    worker.wait()

    assert CompletedJob.objects.get().status == "dead"
    run_jobs()
    assert isinstance(result.result, WorkerLostError)


@pytest.mark.slow
def test_a_crash_fails_a_task_unless_it_has_acks_late(processes, events):
    processes.worker("--queues=celery")

    assert isinstance(error_of(tasks.crash.delay()), WorkerLostError)
    assert tasks.crash_late.delay(False).get(PATIENCE) == "redelivered"

    assert len(events("crash")) == 1


def test_only_terminate_stops_a_running_task(app, processes, events):
    processes.worker("--queues=celery")
    result = tasks.hang.delay()
    wait_until(lambda: events("hang"), "the task starts")

    result.revoke()

    assert not ActiveJob.objects.get().cancel_requested
    active = wait_until(app.control.inspect().active, "the worker has registered")
    assert [one["id"] for listed in active.values() for one in listed] == [result.id]

    result.revoke(terminate=True)

    assert isinstance(error_of(result), TaskRevokedError)
    assert tasks.add.delay(1, 2).get(PATIENCE) == 3


def test_a_child_keeps_one_connection_and_replaces_it_when_it_breaks(processes, events):
    # The worker's own sessions have other names.
    processes.environment["PGAPPNAME"] = "shop"
    processes.worker("--queues=celery")
    assert (tasks.add.s(1, 1) | tasks.add.s(1)).delay().get(PATIENCE) == 3
    processes.wait_until_empty()
    ended = processes.value(
        "SELECT count(pg_terminate_backend(pid, 60000)) FROM pg_stat_activity "
        "WHERE datname = current_database() AND application_name = 'shop'"
    )

    assert ended == 1
    assert tasks.add.delay(2, 2).get(PATIENCE) == 4


def test_worker_max_tasks_per_child_replaces_the_child(processes, events):
    configure(processes, worker_concurrency=1, worker_max_tasks_per_child=1)
    processes.worker("--queues=celery")

    (tasks.add.s(1, 1) | tasks.add.s(1)).delay().get(PATIENCE)

    assert len({pid for pid, _ in events("add")}) == 2


def test_in_threads_a_task_does_not_run_again_after_a_shutdown_either(processes, events):
    configure(processes, worker_pool="threads")
    tasks.hang.delay()
    worker = processes.worker("--queues=celery", durations={"SHUTDOWN_TIMEOUT": 0.1})
    assert wait_until(lambda: events("hang"), "the task starts") == [(worker.pid, "hang")]

    worker.send(signal.SIGTERM)
    worker.wait()

    assert CompletedJob.objects.get().status == "dead"


def test_celery_beat_and_celery_call_send_tasks(processes, events, tmp_path):
    schedule = {"sum": {"task": "shop.total", "schedule": 0.2, "args": [[1]]}}
    configure(processes, beat_schedule=schedule, beat_schedule_filename=str(tmp_path / "beat"))

    call = processes.start("-A", tasks.__name__, "call", "shop.report", module="celery")
    processes.start("-A", tasks.__name__, "beat", module="celery")

    assert call.wait() == 0
    wait_until(ActiveJob.objects.of_job("shop.total").exists, "beat sends the task")
    assert ActiveJob.objects.of_job("shop.report").exists()
