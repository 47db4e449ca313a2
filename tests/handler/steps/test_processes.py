"""Workflows in all three pools of a real worker."""

from __future__ import annotations

import json
from contextlib import closing

import pytest

from django_pgjobs.store.steps.messages import find_recipient, insert_message
from django_pgjobs.store.steps.step_rows import resume_jobs
from tests.fixtures.workers import running_processes, wait_until
from tests.own_server import insert_job
from tests.security.roles import granted, limit_to_tenants, site

from . import flows

__all__ = ["granted", "site"]

pytestmark = pytest.mark.slow

WAITING = """
SELECT count(*) FROM jobs_active AS job JOIN pgjobs_steps AS step ON step.job_id = job.id
WHERE job.status = 'retryable' AND step.name = 'decision'
"""


def run_flows(processes, sender) -> None:
    """Run a workflow in each pool, and send its message while it is suspended."""
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [flows.__name__]})
    handlers = (flows.in_thread, flows.in_process, flows.in_loop)
    ids = [insert_job(processes.connection, handler) for handler in handlers]
    worker = processes.worker("--process-concurrency", "1")
    wait_until(lambda: processes.value(WAITING) == len(ids), "the jobs wait for a message")

    for job_id in ids:
        assert find_recipient(sender, job_id)
        assert insert_message(sender, job_id, "decision", '"yes"')
        assert resume_jobs(sender, [(job_id, "decision")]) in (["default"], [])
    processes.wait_until_empty()

    results = processes.value(
        "SELECT array_agg(result) FROM jobs_completed WHERE id = ANY (%s)", ids
    )
    assert results == [["yes", False, "result"]] * len(ids), worker.output()
    assert processes.value("SELECT count(*) FROM jobs_completed") == 2 * len(ids)


def test_workflows_run_in_every_pool(processes, connection):
    run_flows(processes, connection)


def test_a_child_process_notices_a_return_before_the_first_step(processes):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [flows.__name__]})
    insert_job(processes.connection, flows.guarded_in_process)

    processes.worker("--process-concurrency", "1")
    processes.wait_until_empty()

    unreached = "SELECT array_agg(name) FROM pgjobs_steps WHERE unreached_at IS NOT NULL"
    assert processes.value(unreached) == ["charge"]


def test_a_cancellation_waits_for_a_step_but_a_timeout_does_not(processes):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [flows.__name__]})
    handlers = (flows.cancelled_in_thread, flows.cancelled_in_process, flows.cancelled_in_loop)
    ids = [insert_job(processes.connection, one) for one in (*handlers, flows.stuck_in_loop)]
    processes.connection.execute("UPDATE jobs_active SET max_attempts = 1")

    worker = processes.worker(
        "--process-concurrency", "1", durations={"TIMEOUT_GRACE": flows.GRACE}
    )
    processes.wait_until_empty()

    assert list(map(processes.status_of, ids)) == ["cancelled"] * 3 + ["dead"]
    finished = processes.value("SELECT array_agg(name) FROM pgjobs_steps WHERE result IS NOT NULL")
    assert finished == ["begun"] * 4
    assert "abandoned" not in worker.output()


@pytest.mark.exhaustive
def test_workflows_run_with_roles_and_row_level_security(granted, tmp_path):
    limit_to_tenants(granted, "producer", "worker", "maintenance", "reader")
    with (
        closing(granted.connect("producer")) as producer,
        closing(granted.connect("reader")) as reader,
        closing(granted.superuser()) as superuser,
        running_processes(tmp_path, granted.url_as("maintenance"), superuser) as processes,
    ):
        superuser.autocommit = True
        processes.maintenance()
        processes.environment["DATABASE_URL"] = granted.url_as("worker")
        producer.execute("SET app.tenant_id = '0'")
        run_flows(processes, producer)

        producer.execute("SET app.tenant_id = '7'")
        assert insert_message(producer, insert_job(superuser, flows.in_thread), "a", "1") is None
        for table in ("pgjobs_steps", "pgjobs_messages", "pgjobs_output"):
            assert superuser.execute(f"SELECT job_id FROM {table}").fetchall()
            assert reader.execute(f"SELECT job_id FROM {table}").fetchall() == []
