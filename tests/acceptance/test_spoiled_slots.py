"""What a handler leaves in its slot doesn't make other jobs fail."""

from __future__ import annotations

import pytest

from tests import factories
from tests.acceptance.jobs import bystander
from tests.fixtures.workers import wait_until
from tests.tiers import sample

pytestmark = pytest.mark.exhaustive

POOLS = ["threads", "processes", "async"]


def run_in_one_slot(processes, pool, *functions):
    """Run each function of slot_jobs.py as a job, which must succeed at once."""
    processes.environment["DJANGO_SETTINGS_MODULE"] = "tests.acceptance.slot_settings"
    worker = processes.worker(
        "--concurrency=1", "--process-concurrency=1", durations={"LEASE_DURATION": 60}
    )
    # A job that is prefetched while the slot is being cleaned up may be requeued.
    error = "SELECT error_message FROM job_attempts WHERE outcome <> 'released'"
    has_ended = f"SELECT EXISTS ({error}) OR NOT EXISTS (SELECT FROM jobs_active)"
    for function in functions:
        factories.pending_job(job_name=f"slots.{pool}", payload={"function": function})
        wait_until(lambda: processes.value(has_ended), function)
        assert processes.value(error) is None, function
    return worker


@pytest.mark.parametrize("pool", sample(POOLS))
def test_a_loop_that_is_left_running_is_suspended_until_it_is_used_again(processes, pool):
    cached = ["use_cached", "query", "use_cached", "stop_cached", "query"]

    worker = run_in_one_slot(processes, pool, "forget_to_stop", "query", *cached)

    lines = [line for line in worker.output().splitlines() if f"name=slots.{pool}" in line]
    assert sum("event loop" in line for line in lines) == 2
    assert sum("killed" in line for line in lines) == (pool != "async")


def test_connections_that_are_opened_under_such_a_loop_return_to_the_pool(processes):
    processes.environment["DJANGO_ALLOW_ASYNC_UNSAFE"] = "1"

    run_in_one_slot(processes, "threads", *["query_under_loop"] * 3)


@pytest.mark.parametrize("pool", sample(POOLS))
def test_the_connections_of_a_handlers_threads_return_to_the_pool(processes, pool):
    functions = ["query_in_threads", "query", "query_in_one_thread_after_another"]

    worker = run_in_one_slot(processes, pool, *functions)

    assert f"name=slots.{pool} count=2" in worker.output()


@pytest.mark.slow
def test_a_worker_holds_one_suspect_at_a_time(processes, tmp_path):
    gate = tmp_path / "gate"
    ids = [bystander.enqueue(gate=str(gate)).id for _ in range(3)]
    processes.connection.execute("UPDATE jobs_active SET losses = 2")

    processes.worker("--process-concurrency=3")

    postponed = "SELECT count(*) = 2 FROM jobs_active WHERE status = 'retryable' AND attempt = 0"
    wait_until(lambda: processes.events("start"), "one starts")
    wait_until(lambda: processes.value(postponed) or processes.events("start")[1:], "others wait")
    assert len(processes.events("start")) == 1
    gate.touch()
    hurry = "UPDATE jobs_active SET scheduled_at = now() WHERE status = 'retryable' RETURNING id"
    left = "SELECT count(*) FROM jobs_active"
    wait_until(lambda: not (processes.value(hurry) or processes.value(left)), "all finish")
    assert [processes.status_of(job_id) for job_id in ids] == ["completed"] * 3
