"""Objects as arguments and results, in the pools of a real worker."""

from __future__ import annotations

import json

import pytest

from tests.acceptance import typed_jobs

pytestmark = pytest.mark.exhaustive


def test_every_pool_returns_an_object_whose_validator_queries(processes):
    settings = {"JOB_MODULES": [typed_jobs.__name__]}
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    signup = typed_jobs.Signup("ann")
    declared = (typed_jobs.in_thread, typed_jobs.in_process, typed_jobs.in_loop)
    handles = [job.enqueue(signup) for job in declared]

    worker = processes.start("pgjobs_worker", "--until-empty", durations={"LEASE_DURATION": 60})

    assert worker.wait() == 0
    assert [handle.result for handle in handles] == [signup] * 3
