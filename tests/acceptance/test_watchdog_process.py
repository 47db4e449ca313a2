"""Watchdog of a real worker: threads that die of an error or hang."""

from __future__ import annotations

import pytest

from tests.acceptance.jobs import (
    break_loop,
    break_thread,
    devour,
    devour_apart,
    gated,
    quick,
    quick_apart,
)
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive


@pytest.mark.slow
@pytest.mark.parametrize(
    ("thread", "error", "work"),
    [
        ("claimer", MemoryError, quick),
        pytest.param("finisher", MemoryError, quick, marks=pytest.mark.exhaustive),
        pytest.param("heartbeat", MemoryError, quick, marks=pytest.mark.exhaustive),
        pytest.param("listener", MemoryError, quick, marks=pytest.mark.exhaustive),
        pytest.param("loop-watch", MemoryError, quick, marks=pytest.mark.exhaustive),
        # A service of maintenance that runs out of memory is tried again.
        pytest.param("maintenance", SystemExit, quick, marks=pytest.mark.exhaustive),
        pytest.param("process-1", MemoryError, quick_apart, marks=pytest.mark.exhaustive),
    ],
)
def test_a_worker_exits_when_one_of_its_threads_dies(processes, thread, error, work):
    worker = processes.worker("--maintain", durations={"SHUTDOWN_TIMEOUT": 2})
    # Its threads wait for work by then. One that is hit while it takes a lock would keep it.
    jobs = [work.enqueue(number=0).id]
    processes.wait_for_status(jobs[0], "completed")
    jobs.append(break_thread.enqueue(name=f"pgjobs-{thread}", error=error.__name__).id)

    def has_ended() -> bool:
        # The thread may be in a wait that only work ends.
        jobs.append(work.enqueue(number=len(jobs)).id)
        return worker.popen.poll() is not None

    wait_until(has_ended, "the worker ends")

    assert worker.popen.returncode == 4
    assert f"died, stopping the worker: thread=pgjobs-{thread}" in worker.output()
    processes.worker("--maintain")
    processes.wait_until_empty()
    processes.check_invariants(jobs)


@pytest.mark.slow
def test_a_worker_exits_when_its_heartbeat_hangs(processes, tmp_path):
    gate = tmp_path / "gate"
    job_id = gated.enqueue(gate=str(gate)).id
    processes.environment["PGJOBS_TEST_HANG"] = str(tmp_path / "never")
    worker = processes.worker(
        durations={"LEASE_DURATION": 1.5, "STATEMENT_TIMEOUT": 0.3, "SHUTDOWN_TIMEOUT": 0.1}
    )
    processes.wait_for_start(job_id)

    # Another worker has it now.
    processes.connection.execute("UPDATE jobs_active SET fence_token = fence_token + 1000")

    assert worker.wait() == 3
    output = worker.output()
    assert "hung, stopping the worker: thread=pgjobs-heartbeat" in output
    assert "hang_in_a_receiver" in output


def test_a_worker_exits_when_its_claimer_hangs(processes, tmp_path):
    processes.environment["PGJOBS_TEST_HANG"] = str(tmp_path / "never")
    job_id = break_thread.enqueue(name="pgjobs-claimer", error="Hang").id
    worker = processes.worker(
        durations={"LEASE_DURATION": 1.5, "STATEMENT_TIMEOUT": 0.3, "SHUTDOWN_TIMEOUT": 0.1}
    )

    assert worker.wait() == 3
    assert "hung, stopping the worker: thread=pgjobs-claimer" in worker.output()
    processes.maintenance()
    processes.worker()
    processes.wait_for_status(job_id, "completed")


def test_a_worker_exits_when_its_event_loop_is_broken(processes):
    broken = break_loop.enqueue().id
    worker = processes.worker(durations={"SHUTDOWN_TIMEOUT": 1})

    assert worker.wait() == 4
    # It has not tried again and again.
    assert len(worker.output().splitlines()) < 100
    processes.maintenance()
    processes.worker()
    processes.wait_for_status(broken, "completed")
    processes.check_invariants([broken])


def test_a_worker_exits_after_a_memory_error_in_a_handler(processes):
    job_id = devour.enqueue().id

    assert processes.worker().wait() == 6

    processes.worker("--maintain")
    processes.wait_for_status(job_id, "completed")
    attempts = "SELECT array_agg(error_class) FROM job_attempts WHERE job_id = %s"
    assert processes.value(attempts, job_id) == ["builtins.MemoryError"]


def test_a_child_process_is_replaced_after_a_memory_error(processes):
    job_id = devour_apart.enqueue().id
    worker = processes.worker("--maintain", "--process-concurrency", "1")

    processes.wait_for_status(job_id, "completed")

    assert len({event.pid for event in processes.events("start")}) == 2
    assert worker.popen.poll() is None
