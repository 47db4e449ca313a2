"""Draining workers, and requeueing the jobs of unresponsive ones."""

from __future__ import annotations

import signal
from datetime import timedelta

import pytest

from django_pgjobs.operations.actions.workers import (
    drain_worker,
    resume_worker,
    run_jobs_of,
)
from tests.acceptance.jobs import gated, quick
from tests.fixtures.workers import state_of, wait_until

pytestmark = pytest.mark.slow


def worker_id_of(processes, process):
    query = "SELECT worker_id FROM job_workers WHERE pid = %s"
    return wait_until(lambda: processes.value(query, process.pid), "it is on the list")


def test_a_drained_worker_finishes_its_jobs_and_claims_nothing_until_resumed(processes, tmp_path):
    worker = processes.worker()
    running = gated.enqueue(gate=str(tmp_path / "gate"))
    processes.wait_for_start(running.id)
    processes.wait_for_sleepers(1)

    drain_worker(None, worker_id_of(processes, worker))
    # The claimer withdraws this mark, so no claim is in flight afterward.
    idle = "SELECT idle_queues FROM job_workers"
    wait_until(lambda: processes.value(idle) == [], "it has stopped claiming")
    left = quick.enqueue()
    (tmp_path / "gate").touch()
    processes.wait_for_status(running.id, "completed")
    other = processes.worker()
    processes.wait_for_status(left.id, "completed")

    assert processes.wait_for_start(left.id) == other.pid
    # After a kill, the server could still run its last claim.
    other.send(signal.SIGTERM)
    assert other.wait() == 0
    resume_worker(None, worker_id_of(processes, worker))
    assert processes.wait_for_start(quick.enqueue().id) == worker.pid


@pytest.mark.exhaustive
def test_a_worker_keeps_draining_when_the_list_of_workers_is_lost(processes):
    """As after a crash of the server, which empties unlogged tables."""
    worker = processes.worker()
    drain_worker(None, worker_id_of(processes, worker))
    wait_until(lambda: "worker drained" in worker.output(), "it has learned of it")

    processes.connection.execute("TRUNCATE job_workers")

    wait_until(
        lambda: processes.value("SELECT is_draining FROM job_workers") is not None, "it is back"
    )
    assert processes.value("SELECT is_draining FROM job_workers")


@pytest.fixture
def beats(settings):
    """Tell this process how often the workers of these tests send a heartbeat."""
    settings.PGJOBS = {
        "HEARTBEAT_INTERVAL": timedelta(seconds=0.5),
        "LEASE_DURATION": timedelta(seconds=300),
    }


@pytest.mark.usefixtures("beats")
def test_jobs_of_a_suspended_worker_run_elsewhere_and_count_once(processes, tmp_path):
    # Without the operator its jobs would come back in five minutes.
    durations = {"LEASE_DURATION": 300}
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    processes.maintenance(durations)
    first = processes.worker(durations=durations)
    processes.wait_for_start(job.id)
    name = worker_id_of(processes, first)
    first.send(signal.SIGSTOP)
    wait_until(lambda: state_of(first.pid) == "T", "it is suspended")

    wait_until(lambda: run_jobs_of(None, name) == [job.id], "it has been silent for long enough")
    second = processes.worker(durations=durations)
    assert processes.wait_for_start(job.id, claim=2) == second.pid
    first.send(signal.SIGCONT)
    (tmp_path / "gate").touch()

    processes.wait_for_status(job.id, "completed")
    wait_until(lambda: "lease lost" in first.output(), "the first learns that it has lost the job")
    owner = processes.value("SELECT locked_by FROM jobs_completed WHERE id = %s", job.id)
    assert owner == worker_id_of(processes, second)
    assert processes.value("SELECT count(*) FROM jobs_completed") == 1
    processes.check_invariants([job.id], quiet=False)


@pytest.mark.exhaustive
def test_a_responsive_worker_keeps_its_jobs(processes, settings, tmp_path):
    # A heartbeat may be a minute late, and the lease is too old to count as freshly renewed.
    settings.PGJOBS = {
        "HEARTBEAT_INTERVAL": timedelta(seconds=30),
        "LEASE_DURATION": timedelta(seconds=600),
    }
    worker = processes.worker(durations={"LEASE_DURATION": 300})
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    processes.wait_for_start(job.id)

    assert run_jobs_of(None, worker_id_of(processes, worker)) == []

    (tmp_path / "gate").touch()
    processes.wait_for_status(job.id, "completed")
