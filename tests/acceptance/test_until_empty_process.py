"""A worker that ends when nothing is left to run, for scripts."""

from __future__ import annotations

import socket
from datetime import timedelta

import pytest
from django.db import transaction

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.operations import actions
from tests.acceptance.jobs import enqueue_late, gated_apart, quick
from tests.app.jobs import fail, noop
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive


@pytest.mark.quick
def test_a_worker_ends_when_no_job_is_left_that_could_run_now(processes):
    enqueue_many(quick.prepare(number=number) for number in range(500))
    enqueue_late.enqueue()
    later = noop.using(delay=timedelta(hours=1)).enqueue()
    actions.pause(None, "paused")
    paused = noop.using(queue="paused").enqueue()

    worker = processes.start("pgjobs_worker", "--until-empty")

    assert worker.wait() == 0, worker.output()
    assert "nothing is left to run" in worker.output()
    assert len(processes.events("end")) == 502
    left = processes.connection.execute("SELECT id FROM jobs_active ORDER BY id").fetchall()
    assert left == [(later.id,), (paused.id,)]


@pytest.mark.slow
def test_the_exit_code_says_that_a_job_has_died(processes):
    quick.enqueue()
    fail.using(max_attempts=1).enqueue()

    worker = processes.start("pgjobs_worker", "--until-empty")

    assert worker.wait() == 5, worker.output()


@pytest.mark.slow
@pytest.mark.parametrize(("needs_child", "code"), [(True, 4), (False, 0)])
def test_the_exit_code_says_that_a_job_got_no_process(processes, tmp_path, needs_child, code):
    processes.environment["PGJOBS_TEST_BROKEN_PROCESSES"] = "1"
    job = gated_apart.enqueue(gate=str(tmp_path)) if needs_child else quick.enqueue()

    worker = processes.start("pgjobs_worker", "--until-empty")

    assert worker.wait() == code, worker.output()
    assert processes.status_of(job.id) == ("retryable" if needs_child else "completed")


@pytest.mark.slow
def test_it_gives_up_on_a_database_that_is_down(processes):
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        processes.database_url = f"postgres://shop@127.0.0.1:{refusing.getsockname()[1]}/shop"

        worker = processes.start("pgjobs_worker", "--until-empty")

        assert worker.wait() == 1, worker.output()
    assert "CommandError: The database could not be reached" in worker.output()


def test_the_exit_code_says_that_maintenance_has_failed(role, processes):
    job = noop.enqueue()
    processes.environment["PGOPTIONS"] = f"-c role={role}"

    worker = processes.start("pgjobs_worker", "--maintain", "--until-empty")

    assert worker.wait() == 1, worker.output()
    assert "'partitioner' failed: permission denied" in worker.output()
    assert processes.status_of(job.id) == "completed"


def test_it_waits_for_a_job_that_another_process_is_unblocking(processes, connect):
    parent, other = noop.enqueue(), connect()
    child = noop.using(after=parent).enqueue()
    looks = (
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() "
        "AND query LIKE '%%pgjobs find_work_' || 'left%%'"
    )

    with other.transaction():
        other.execute("SELECT FROM jobs_active WHERE id = %s FOR UPDATE", [child.id])
        worker = processes.start("pgjobs_worker", "--until-empty")
        processes.wait_for_status(parent.id, "completed")
        wait_until(lambda: worker.popen.poll() is not None or processes.value(looks), "it looks")

    assert worker.wait() == 0, worker.output()
    assert processes.status_of(child.id) == "completed"


def test_chains_and_callbacks_run_to_the_end_when_unblocking_is_slow(processes, connect):
    with transaction.atomic():
        batch = enqueue_batch([noop.prepare(), noop.prepare()])
        last = noop.using(after=batch).enqueue()
    for _ in range(5):
        last = noop.using(after=last).enqueue()
    other = connect()
    other.execute(
        "CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql "
        "AS 'BEGIN PERFORM pg_sleep(0.03); RETURN NEW; END'; "
        "CREATE TRIGGER linger BEFORE UPDATE ON jobs_active FOR EACH ROW "
        "WHEN (OLD.status = 'blocked') EXECUTE FUNCTION linger()"
    )
    try:
        worker = processes.start("pgjobs_worker", "--until-empty")
        assert worker.wait() == 0, worker.output()
    finally:
        other.execute("DROP FUNCTION linger CASCADE")

    assert processes.status_of(last.id) == "completed"
