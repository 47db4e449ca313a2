"""Heroku may send SIGTERM several times for one shutdown."""

from __future__ import annotations

import signal
from datetime import timedelta

import pytest

from django_pgjobs.management.stop_signals import DUPLICATE_WINDOW
from django_pgjobs.models import ActiveJob
from tests.acceptance.jobs import gated
from tests.fixtures.workers import wait_until
from tests.tiers import sample

pytestmark = pytest.mark.slow


def start_stopping(processes, gate, *options):
    """Return a worker on a dyno that has had its first SIGTERM, and the job that it waits for."""
    processes.environment["DYNO"] = "worker.1"
    job = gated.enqueue(gate=str(gate))
    worker = processes.worker(*options)
    processes.wait_for_start(job.id)
    worker.send(signal.SIGTERM)
    wait_until(lambda: "worker stopping" in worker.output(), "the worker drains")
    return worker, job


@pytest.mark.parametrize("count", sample([1, 2]))
def test_a_repeated_sigterm_does_not_end_the_graceful_shutdown(processes, tmp_path, count):
    gate = tmp_path / "gate"
    worker, job = start_stopping(processes, gate, f"--processes={count}")
    much_later = ActiveJob.objects.get().lease_expires + timedelta(seconds=3 * DUPLICATE_WINDOW)
    renewed = ActiveJob.objects.filter(lease_expires__gt=much_later)

    def has_outlasted_the_signals():
        assert worker.popen.poll() is None
        worker.send(signal.SIGTERM)
        return renewed.exists()

    wait_until(has_outlasted_the_signals, "the worker goes on renewing the lease")
    gate.touch()

    assert worker.wait() == 0
    assert processes.status_of(job.id) == "completed"


def test_ctrl_c_still_ends_it_at_once(processes, tmp_path):
    worker, _ = start_stopping(processes, tmp_path / "gate")

    assert worker.insist(signal.SIGINT) == 128 + signal.SIGINT
