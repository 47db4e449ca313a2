"""A worker with too many stuck threads lets its other jobs finish before it stops."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest

from django_pgjobs.models import ActiveJob, CompletedJob, JobWorker
from tests.fixtures.workers import PATIENCE, wait_until
from tests.worker.in_process import worker

__all__ = ["worker"]

pytestmark = pytest.mark.slow


@pytest.fixture
def payroll(declare, worker, caplog, settings):
    """Return a job that runs only once, in a worker whose three other threads get stuck."""
    settings.PGJOBS = settings.PGJOBS | {"HEARTBEAT_INTERVAL": 0.2}
    started, released, unstuck = (threading.Event() for _ in range(3))

    @declare(name="tests.payroll", max_attempts=1)
    def pay(context):
        started.set()
        released.wait()
        return context.is_stopping

    @declare(name="tests.stuck", timeout=0.5, max_attempts=1)
    def stuck():
        unstuck.wait()

    def get_stuck():
        for _ in range(3):
            stuck.enqueue()
        wait_until(lambda: "too many threads are stuck" in caplog.text, "the worker notices")

    job = pay.enqueue()
    with worker():
        assert started.wait(PATIENCE)
        yield SimpleNamespace(id=job.id, released=released, get_stuck=get_stuck, again=pay.enqueue)
        released.set()
        unstuck.set()


def ending_of(job, caplog):
    wait_until(lambda: "worker stopped" in caplog.text, "the worker stops")
    assert "reason=stuck" in caplog.text
    return CompletedJob.objects.get(id=job.id)


def test_a_healthy_job_finishes_and_no_other_starts(payroll, caplog):
    payroll.get_stuck()
    later = payroll.again()
    # A heartbeat says that no operator has drained the worker, which must not resume it.
    seen = JobWorker.objects.get().heartbeat_at
    wait_until(lambda: JobWorker.objects.get().heartbeat_at > seen, "the next heartbeat")
    payroll.released.set()

    ended = ending_of(payroll, caplog)

    assert (ended.status, ended.result) == ("completed", False)
    assert ActiveJob.objects.get(id=later.id).status == "pending"


def test_a_job_that_hangs_too_does_not_prevent_the_restart(payroll, caplog, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.worker._RESTART_WITHIN", 0)
    payroll.get_stuck()

    assert ending_of(payroll, caplog).status == "dead"
