"""A worker doesn't freeze unnoticed."""

from __future__ import annotations

import json

import pytest

from . import frozen_jobs as jobs

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def job_modules(processes):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [jobs.__name__]})


@pytest.mark.exhaustive
def test_a_handler_that_holds_the_locks_of_logging_is_abandoned(processes):
    job = jobs.block_logging.enqueue()

    worker = processes.worker("--concurrency", "1", durations={"TIMEOUT_GRACE": 0.2})

    assert worker.wait() == 3
    assert (
        processes.value("SELECT outcome FROM job_attempts WHERE job_id = %s", job.id) == "timeout"
    )


def test_a_worker_whose_timer_hangs_exits(processes):
    jobs.block_timer.enqueue()

    worker = processes.worker(durations={"STATEMENT_TIMEOUT": 1})

    assert worker.wait() == 3
    assert "thread=pgjobs-deadlines" in worker.output()
