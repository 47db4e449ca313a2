"""Progress spares a job from the default timeout, and from no other."""

from __future__ import annotations

import json

import pytest

from django_pgjobs.models import CompletedJob, JobAttempt
from tests.acceptance import overtime_jobs as jobs

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("start_mode")]


def run_all(processes):
    """Return whether each timeout's message names the setting, by job id."""
    settings = {"JOB_MODULES": [jobs.__name__], "PROCESS_CONCURRENCY": 2}
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    durations = {"DEFAULT_TIMEOUT": jobs.TIMEOUT, "TIMEOUT_GRACE": jobs.GRACE}
    processes.worker("--concurrency", "10", durations=durations | {"LEASE_DURATION": 600})
    processes.wait_until_empty()
    timeouts = JobAttempt.objects.filter(outcome="timeout")
    return {one.job_id: "DEFAULT_TIMEOUT" in one.error_message for one in timeouts}


def test_the_default_timeout_counts_from_the_latest_progress(processes):
    spared = [
        *(jobs.in_thread.enqueue(sign=sign) for sign in ("progress", "cursor", "step", "output")),
        jobs.in_loop.enqueue(sign="progress"),
        jobs.in_process.enqueue(sign="cursor"),
        jobs.in_chunk.enqueue(),
        jobs.in_chunk.enqueue(),
        jobs.unlimited.enqueue(sign="nothing"),
    ]
    kinds = jobs.in_thread, jobs.in_loop, jobs.in_process
    stalled = [one.enqueue(sign="stalled", rows=10_000).id for one in kinds]
    limited = jobs.limited.enqueue(sign="progress").id

    timeouts = run_all(processes)

    assert timeouts == dict.fromkeys(stalled, True) | {limited: False}
    assert CompletedJob.objects.filter(status="completed").count() == len(spared)
