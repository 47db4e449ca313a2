"""Deploys that signal every process, or kill a worker before it has stopped."""

from __future__ import annotations

import json
import os
import signal

import pytest

from django_pgjobs.models import ActiveJob, CompletedJob, JobWorker
from tests import factories
from tests.acceptance.workers import kill_and_reap, wait_for_heartbeats
from tests.fixtures.workers import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("start_mode")]

JOBS = "tests.acceptance.deploy_jobs"


@pytest.fixture(autouse=True)
def _jobs(processes):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [JOBS]})


def enqueue(name, **arguments):
    return factories.pending_job(job_name=name, payload=arguments, max_attempts=2)


def test_a_checkpointing_job_survives_five_deploys_with_an_early_sigkill(processes):
    job = enqueue(f"{JOBS}.export", pages=6)
    for deploy in range(1, 6):
        # No regular heartbeat comes in time.
        worker = processes.worker(durations={"HEARTBEAT_INTERVAL": 200, "LEASE_DURATION": 600})
        processes.wait_for_start(job.id, deploy)
        worker.send(signal.SIGTERM)
        stopping = JobWorker.objects.filter(pid=worker.pid, is_stopping=True)
        wait_until(stopping.exists, "the signal is recorded")
        kill_and_reap(processes, worker)
        assert ActiveJob.objects.values_list("attempt", "losses").get() == (0, 0)

    processes.worker()

    processes.wait_for_status(job.id, "completed")
    assert CompletedJob.objects.get().attempt == 1


@pytest.mark.exhaustive
def test_a_worker_that_stops_itself_excuses_nothing_even_after_a_signal(processes):
    job = enqueue(f"{JOBS}.export", pages=2)
    worker = processes.worker()
    processes.wait_for_start(job.id)
    enqueue(f"{JOBS}.exhaust_memory")
    wait_until(lambda: "reason=exhausted" in worker.output(), "the worker stops itself")
    worker.send(signal.SIGTERM)
    wait_for_heartbeats()

    kill_and_reap(processes, worker)

    assert ActiveJob.objects.get(pk=job.pk).losses == 1


def test_jobs_whose_programs_get_the_signal_first_are_requeued(processes, tmp_path):
    for pool in ("threads", "async", "processes"):
        enqueue(f"convert.{pool}", path=str(tmp_path / "program"))
    worker = processes.worker()
    wait_until(lambda: len(list(tmp_path.glob("program.*"))) == 3, "the programs run")

    for path in tmp_path.glob("program.*"):
        os.kill(int(path.suffix[1:]), signal.SIGTERM)
    worker.send(signal.SIGTERM)

    assert worker.wait() == 0
    assert list(ActiveJob.objects.values_list("status", "attempt")) == [("pending", 0)] * 3


@pytest.mark.exhaustive
def test_sigkill_may_reach_a_program_before_its_supervised_worker(processes, tmp_path):
    enqueue("convert.threads", path=str(tmp_path / "program"))
    supervisor = processes.worker("--processes", "2")
    (path,) = wait_until(lambda: list(tmp_path.glob("program.*")), "the program runs")
    supervisor.send(signal.SIGTERM)
    stopping = JobWorker.objects.filter(pk=ActiveJob.objects.get().locked_by, is_stopping=True)
    worker = wait_until(stopping.first, "the signal is recorded")

    os.kill(int(path.suffix[1:]), signal.SIGKILL)
    wait_for_heartbeats(1)
    os.kill(worker.pid, signal.SIGKILL)
    kill_and_reap(processes, supervisor)

    assert ActiveJob.objects.values_list("attempt", "losses").get() == (0, 0)
