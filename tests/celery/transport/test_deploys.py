"""A deploy that doesn't let Celery's own worker finish its tasks."""

from __future__ import annotations

import os
import signal

import pytest

from django_pgjobs.models import JobAttempt
from tests.acceptance.workers import kill_and_reap, wait_for_heartbeats
from tests.celery.transport.workers import configure, events, job_of, start
from tests.fixtures.workers import wait_until

from . import tasks

__all__ = ["events", "start"]


pytestmark = pytest.mark.slow


def test_a_kill_during_a_warm_shutdown_costs_no_attempt(app, processes, start, events, tmp_path):
    result = tasks.gated_late.delay(str(tmp_path / "gate"))
    worker = start("--pool=threads")
    wait_until(lambda: events("gated"), "the task starts")
    worker.send(signal.SIGTERM)
    wait_until(lambda: "Warm shutdown" in worker.output(), "the shutdown begins")
    wait_for_heartbeats()

    kill_and_reap(processes, worker)

    assert (job_of(result).attempt, job_of(result).losses) == (0, 0)


@pytest.mark.exhaustive
def test_a_child_that_gets_the_signal_costs_no_attempt(app, processes, start, events, tmp_path):
    configure(processes, task_reject_on_worker_lost=True)
    result = tasks.gated_late.delay(str(tmp_path / "gate"))
    worker = start("--concurrency=1")
    ((child, _),) = wait_until(lambda: events("gated"), "the task starts")

    os.kill(child, signal.SIGTERM)
    worker.send(signal.SIGTERM)

    assert wait_until(JobAttempt.objects.first, "the attempt ends").outcome == "released"
    assert job_of(result).losses == 0
