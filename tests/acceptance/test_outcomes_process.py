"""The outcomes that the pools of a real worker record."""

from __future__ import annotations

import json

import pytest

from tests.acceptance import outcome_jobs

pytestmark = pytest.mark.slow


def test_every_pool_records_what_happened(processes):
    settings = {"JOB_MODULES": [outcome_jobs.__name__]}
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    processes.worker(durations={"TIMEOUT_GRACE": 60, "LEASE_DURATION": 60})
    expected = {command.enqueue(): ("completed", None) for command in outcome_jobs.COMMANDS}
    for checks, outcome in ((False, ("completed", "paid")), (True, ("cancelled", None))):
        for charge in outcome_jobs.CHARGES:
            job = charge.enqueue(checks=checks)
            processes.wait_for_start(job.id)
            job.cancel()
            expected[job] = outcome

    processes.wait_until_empty()

    assert {job: (job.status, job.result) for job in expected} == expected
