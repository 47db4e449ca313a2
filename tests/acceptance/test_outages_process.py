"""Outages and crashes cost no attempt and no outcome, and run no once-only job twice."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.contrib.auth.models import Group
from django.db import transaction
from psycopg import sql

from django_pgjobs.models import ActiveJob
from tests.acceptance import outage_jobs as jobs
from tests.fixtures.database import url_of
from tests.fixtures.workers import wait_until
from tests.tiers import sample

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _with_jobs(processes):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [jobs.__name__]})


@pytest.fixture
def gate(tmp_path):
    return tmp_path / "gate"


@pytest.fixture
def alter_role(role, processes, connection):
    """Run the workers under a role, and return a function that alters it."""
    processes.database_url = url_of(connection, role=role)
    return lambda how: connection.execute(
        sql.SQL(f"ALTER ROLE {{}} {how}").format(sql.Identifier(role))
    )


def test_a_started_once_only_job_dies_with_its_worker_in_every_pool(processes, gate):
    started = [job.enqueue(gate=str(gate)) for job in jobs.ONCE]
    worker = processes.worker()
    for job in started:
        processes.wait_for_start(job.id)

    worker.kill()
    processes.maintenance()

    wait_until(lambda: not ActiveJob.objects.filter(status="running"), "the leases expire")
    assert {processes.status_of(job.id) for job in started} == {"dead"}


@pytest.mark.parametrize("pool", sample(["threads", "processes"]))
def test_a_once_only_job_survives_a_crash_before_its_start(processes, gate, pool):
    with transaction.atomic():
        job = jobs.killed_before_start.enqueue(gate=str(gate))
        ActiveJob.objects.update(payload_version=1)
    worker = processes.worker("--pool", pool)
    if pool == "threads":
        worker.wait()
        processes.worker("--maintain")

    processes.wait_until_empty()

    assert processes.status_of(job.id) == "completed"
    assert [event.claim for event in processes.events("start")] == [2]


def test_jobs_wait_for_a_free_connection(processes, alter_role, gate):
    gate.touch()
    processes.worker()
    processes.wait_for_status(
        jobs.in_thread.using(max_attempts=2).enqueue(gate=str(gate)).id, "completed"
    )
    alter_role("CONNECTION LIMIT 0")
    waiting = [jobs.query.enqueue(), *(job.enqueue(gate=str(gate)) for job in jobs.ONCE)]
    wait_until(lambda: not ActiveJob.objects.filter(claims__lt=3), "each is claimed three times")

    alter_role("CONNECTION LIMIT -1")
    processes.wait_until_empty()

    assert {processes.status_of(job.id) for job in waiting} == {"completed"}
    assert processes.value("SELECT max(attempt) FROM jobs_completed") == 1
    assert len(processes.events("start")) == 1 + len(jobs.ONCE)


def test_outcomes_outlast_a_read_only_period_of_more_than_a_lease(
    processes, alter_role, role, gate
):
    paid, told = jobs.without_context.enqueue(gate=str(gate)), jobs.stop_when_told.enqueue()
    worker = processes.worker(durations={"SHUTDOWN_TIMEOUT": 1, "OUTAGE_TOLERANCE": 1})
    processes.wait_for_start(told.id)
    wait_until(gate.with_suffix(".reached").exists, "the payment starts")
    alter_role("SET default_transaction_read_only = on")
    processes.value(
        "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = %s", role
    )
    gate.touch()
    wait_until(lambda: "waiting for the database" in worker.output(), "it puts off its exit")

    alter_role("RESET default_transaction_read_only")

    assert worker.wait() == 1
    assert processes.status_of(paid.id) == "completed"
    # This one has returned early, so its work isn't done.
    assert ActiveJob.objects.values_list("id", "status", "attempt").get() == (
        told.id,
        "pending",
        0,
    )


@pytest.fixture
def cut_off_worker(processes, alter_role, role, gate):
    """Return a worker that is cut off during the first of two jobs of a group, past its lease."""
    settings = {"JOB_MODULES": [jobs.__name__]}
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    Group.objects.create(name="old")
    in_order = jobs.rename_group.using(group="customer 7")
    first = in_order.enqueue(name="first", gate=str(gate))
    in_order.enqueue(name="second")
    # Only a prompt stop can end the handler while the test waits.
    durations = {"SHUTDOWN_TIMEOUT": 300, "OUTAGE_TOLERANCE": 300, "TIMEOUT_GRACE": 0.2}
    worker = processes.worker(durations=durations)
    processes.wait_for_start(first.id)
    alter_role("NOLOGIN")
    processes.value(
        "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = %s", role
    )
    wait_until(lambda: "lease_lost was sent" in worker.output(), "its lease runs out")
    return worker


def test_a_worker_that_reconnects_stops_an_exclusive_job_that_was_taken(
    processes, connection, alter_role, cut_off_worker, gate
):
    processes.database_url = url_of(connection)
    processes.worker("--maintain")
    processes.wait_until_empty()

    alter_role("LOGIN")

    wait_until(lambda: "job force stopped" in cut_off_worker.output(), "it stops the handler")
    gate.touch()
    wait_until(lambda: len(processes.events("end")) == 3, "the old handler ends")
    assert Group.objects.get().name == "second"
    assert cut_off_worker.output().count("lease_lost was sent") == 1
    assert cut_off_worker.popen.poll() is None


def test_a_worker_that_reconnects_finishes_an_exclusive_job_that_is_still_its_own(
    processes, alter_role, cut_off_worker, gate
):
    alter_role("LOGIN")

    def read_renewed_lease():
        return processes.value("SELECT lease_expires FROM jobs_active WHERE lease_expires > now()")

    past_grace = wait_until(read_renewed_lease, "it reconnects") + timedelta(seconds=1)
    wait_until(ActiveJob.objects.filter(lease_expires__gt=past_grace).exists, "it goes on")
    gate.touch()
    processes.wait_until_empty()

    assert [event.claim for event in processes.events("start")] == [1, 1]
    assert Group.objects.get().name == "second"
