"""Scheduled commands in fresh processes."""

from __future__ import annotations

import json
import subprocess

import pytest

from django_pgjobs import get_job
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def enqueue(processes):
    settings = {"JOB_MODULES": ["tests.worker.isolated"]}
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    return lambda name: get_job(processes.value("SELECT pgjobs_enqueue(%s)", name))


def children_of(worker):
    command = ["ps", "-A", "-o", "ppid="]
    parents = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return parents.split().count(str(worker.pid))


@pytest.mark.slow
def test_each_run_has_its_own_process_and_all_of_its_output(processes, enqueue):
    ordinary, *commands = map(enqueue, ["ordinary", "noisy", "noisy"])

    worker = processes.start("pgjobs_worker", "--until-empty", "--process-concurrency", "1")

    assert worker.wait() == 0
    pids, texts = zip(*(one.read_output().text.split("\n", 1) for one in commands), strict=True)
    assert set(texts) == {"out\nerr\n" + "y\n" * 50_000 + "buffered"}
    assert len({*map(int, pids), get_job(ordinary.id).result}) == 3
    assert "not captured" in worker.output()


@pytest.mark.parametrize("flags", [(), ("--process-concurrency", "2")])
def test_commands_run_side_by_side_and_leave_no_process(processes, enqueue, flags):
    worker = processes.worker(*flags, durations={"TIMEOUT_GRACE": 1})
    assert children_of(worker) == 0
    stuck, noisy = enqueue("stuck"), enqueue("noisy")
    processes.wait_for_status(noisy.id, "completed")
    wait_until(lambda: stuck.read_output().text == "started\n", "the other one prints")

    stuck.cancel()

    processes.wait_for_status(stuck.id, "cancelled")
    wait_until(lambda: not children_of(worker), "no child is left")
    processes.wait_for_status(enqueue("noisy").id, "completed")
    wait_until(lambda: not children_of(worker), "no child is left")
