"""Chunks of jobs, and the logs of jobs, in a real worker with all its pools."""

from __future__ import annotations

import signal

import pytest

from django_pgjobs import enqueue_many
from tests.acceptance.jobs import (
    hang_in_chunk,
    in_async_chunks,
    in_chunks,
    log_apart,
    overrun_in_chunk,
    quick,
)

pytestmark = pytest.mark.exhaustive


@pytest.mark.slow
def test_chunks_are_full_though_other_jobs_stand_between_them(processes):
    mixed = [
        kind.prepare() for _ in range(60) for kind in (quick, in_chunks, quick, in_async_chunks)
    ]
    jobs = enqueue_many(mixed)
    logging = log_apart.enqueue()
    processes.worker()

    processes.wait_until_empty()

    sizes = processes.connection.execute(
        "SELECT job_name, result, count(*) FROM jobs_completed "
        "WHERE job_name LIKE '%%chunks' GROUP BY 1, 2 ORDER BY 1"
    ).fetchall()
    assert sizes == [
        ("tests.acceptance.jobs.in_async_chunks", 20, 60),
        ("tests.acceptance.jobs.in_chunks", 20, 60),
    ]
    log = processes.value("SELECT log FROM job_attempts WHERE job_id = %s", logging.id)
    assert log.endswith(f" WARNING tests.stock: job {logging.id} has nothing in stock")
    processes.check_invariants([*(job.id for job in jobs), logging.id])


@pytest.mark.parametrize("job", [hang_in_chunk, overrun_in_chunk], ids=["shutdown", "timeout"])
def test_a_job_that_its_handler_has_completed_stays_so_when_the_call_is_abandoned(processes, job):
    first, second = enqueue_many([job.prepare(), job.prepare()])
    worker = processes.worker(durations={"SHUTDOWN_TIMEOUT": 0.2, "TIMEOUT_GRACE": 0.2})
    processes.wait_for_start(first.id)

    if job is hang_in_chunk:
        worker.send(signal.SIGTERM)

    processes.wait_for_status(second.id, "dead")
    processes.wait_for_status(first.id, "completed")
    assert first.result == "early"
