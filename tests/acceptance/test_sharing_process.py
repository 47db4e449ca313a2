"""In a real worker, an interruption ends an attempt's own resources and spares the shared ones."""

from __future__ import annotations

import json
import os
import signal
from contextlib import suppress

import pytest

from django_pgjobs import operations
from tests.acceptance import sharing_jobs as jobs
from tests.acceptance.workers import is_gone
from tests.fixtures.workers import wait_until
from tests.tiers import sample

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def worker(processes):
    settings = {"JOB_MODULES": [jobs.__name__], "PROCESS_CONCURRENCY": 1}
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    return processes.worker(durations={"LEASE_DURATION": 600, "TIMEOUT_GRACE": 600})


@pytest.mark.parametrize(
    ("pool", "timeout"), sample([("threads", None), ("async", 0.5), ("processes", 0.5)])
)
def test_later_jobs_use_what_an_interrupted_job_has_started(processes, worker, pool, timeout):
    before, after = processes.folder / "before", processes.folder / "after"
    first = jobs.SHARING[pool, timeout].enqueue(str(before), hangs=True)
    processes.wait_for_start(first.id)
    try:
        if timeout is None:
            operations.cancel(first)
        processes.wait_until_empty()

        later = jobs.SHARING[pool, None].enqueue(str(after), hangs=False)
        processes.wait_until_empty()

        assert processes.status_of(later.id) == "completed"
        assert after.read_text() == before.read_text()
    finally:
        # An executor's process outlives a killed worker.
        for pid in {file.read_text().split()[1] for file in (before, after) if file.exists()}:
            with suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)


def test_what_a_job_alone_holds_is_ended_and_logged(processes, worker, tmp_path):
    in_loop = jobs.keep_to_itself.enqueue(str(tmp_path / "pid"))
    apart = jobs.leave_thread.enqueue()
    processes.wait_for_start(in_loop.id)
    child, program = processes.wait_for_start(apart.id), int((tmp_path / "pid").read_text())

    operations.cancel(in_loop)
    operations.cancel(apart)

    wait_until(lambda: is_gone(program) and is_gone(child), "the processes end")
    wait_until(lambda: processes.events("end"), "the task is cancelled")
    logged = ["wait_for_permit", f"'{program}", f"programs: id={apart.id} "]
    wait_until(lambda: all(text in worker.output() for text in logged), "all three are logged")


def test_the_shutdown_timeout_ends_shared_processes_too(processes, tmp_path):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [jobs.__name__]})
    worker = processes.worker(durations={"SHUTDOWN_TIMEOUT": 0.1})
    files = [tmp_path / "executor", tmp_path / "program"]
    jobs.SHARING["threads", None].enqueue(str(files[0]), hangs=False)
    processes.wait_until_empty()
    processes.wait_for_start(jobs.block_after_sharing.enqueue(str(files[1])).id)
    pids = [int(file.read_text().split()[-1]) for file in files]

    try:
        worker.send(signal.SIGTERM)
        wait_until(lambda: all(map(is_gone, pids)), "the processes end")
    finally:
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def test_a_pool_process_that_is_killed_leaves_no_shared_program(processes, tmp_path):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [jobs.__name__]})
    processes.worker("--pool", "processes")
    job = jobs.block_after_sharing.enqueue(str(tmp_path / "pid"))
    processes.wait_for_start(job.id)

    operations.force_stop(job.id)

    wait_until(lambda: is_gone(int((tmp_path / "pid").read_text())), "the program ends")
