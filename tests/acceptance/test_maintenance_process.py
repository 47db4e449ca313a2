"""Maintenance that dies in any step, and what the next one finds."""

from __future__ import annotations

import signal
from datetime import timedelta

import pytest

from django_pgjobs.models import ActiveJob, BulkAct
from django_pgjobs.operations import bulk
from django_pgjobs.operations.filters import UnsuccessfulFilter
from tests import factories
from tests.acceptance.jobs import gated, quick
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive

MINUTE = timedelta(minutes=1)
YEAR = timedelta(days=366)

#: Locking these tables stops maintenance in a step: leading, reaping, expiring, firing, staging.
TABLES = [
    "jobs_active",
    *(
        pytest.param(table, marks=pytest.mark.exhaustive)
        for table in ("maintenance_leader", "job_attempts", "jobs_completed", "cron_runs")
    ),
]


@pytest.mark.slow
@pytest.mark.parametrize("table", TABLES)
def test_the_next_maintenance_process_completes_the_work_of_a_killed_one(
    processes, connect, table
):
    lost = factories.running_job(lease_expired_by=MINUTE, job_name=quick.name)
    due = factories.scheduled_job(due_in=-MINUTE, job_name=quick.name)
    expired = factories.pending_job(
        job_name=quick.name, expires_at=factories.server_now() - MINUTE
    )
    # The most recent January 1 has yet to be fired.
    schedule = factories.CronScheduleFactory(
        job_name=quick.name,
        cron_expression="0 0 1 1 *",
        active_since=factories.server_now() - YEAR,
    )
    holder = connect()
    with holder.transaction():
        holder.execute(f"LOCK TABLE {table} IN ACCESS EXCLUSIVE MODE")
        first = processes.start("pgjobs_maintain")
        wait_until(lambda: processes.value(WAITING), "maintenance waits for the lock")
        first.kill()
    # What it had asked for is still done, or undone, before its backend ends.
    wait_until(lambda: not processes.value(CONNECTED), "its backend is gone")
    processes.connection.execute("UPDATE maintenance_leader SET expires_at = now()")

    processes.maintenance()
    processes.worker()

    processes.wait_until_empty()
    assert processes.status_of(lost.id) == processes.status_of(due.id) == "completed"
    wait_until(lambda: processes.value(FIRED, schedule.id) == "completed", "the slot's job ends")
    assert processes.status_of(expired.id) in {"cancelled", "completed"}
    processes.check_invariants([lost.id, due.id, expired.id])


WAITING = """
    SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'pgjobs maintenance'
        AND datname = current_database() AND wait_event_type = 'Lock')
"""
SLEEPING = """
    SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'pgjobs maintenance'
        AND datname = current_database() AND wait_event = 'PgSleep')
"""
END = """
    SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
    WHERE application_name = 'pgjobs maintenance' AND datname = current_database()
"""
CONNECTED = """
    SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'pgjobs maintenance'
        AND datname = current_database())
"""
FIRED = """
    SELECT jobs_completed.status::text FROM cron_runs
    JOIN jobs_completed ON jobs_completed.id = cron_runs.job_id
    WHERE cron_runs.schedule_id = %s
"""


def test_two_signals_at_once_are_one_request(processes):
    maintenance = processes.maintenance()

    maintenance.send_together(signal.SIGTERM, signal.SIGINT)

    assert maintenance.wait() == 0
    assert "maintenance stopped" in maintenance.output()


@pytest.fixture
def slow_step(connection):
    """Let maintenance hang in its first step: longer than a lock may keep it."""
    connection.execute("""
        CREATE FUNCTION sleep_long() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN PERFORM pg_sleep(60); RETURN NEW; END $$;
        CREATE TRIGGER sleep_long BEFORE INSERT ON maintenance_leader
            FOR EACH ROW EXECUTE FUNCTION sleep_long()
    """)
    yield
    connection.execute("DROP FUNCTION sleep_long CASCADE")


def test_a_second_signal_does_not_wait_for_the_step_under_way(slow_step, processes):
    maintenance = processes.start("pgjobs_maintain")
    wait_until(lambda: processes.value(SLEEPING), "maintenance hangs in a step")

    assert maintenance.insist(signal.SIGTERM) == 128 + signal.SIGTERM
    processes.connection.execute(END)


@pytest.mark.slow
def test_a_worker_with_the_name_of_a_dead_one_does_not_keep_its_jobs(processes, tmp_path):
    """As in containers: the same host name and process id after each restart."""
    processes.environment["PGJOBS_TEST_IDENTITY"] = "host 1"
    gate = tmp_path / "gate"
    job = gated.enqueue(gate=str(gate))
    processes.maintenance()
    first = processes.worker()
    processes.wait_for_start(job.id)
    query = "SELECT locked_by FROM jobs_active WHERE id = %s"
    assert processes.value(query, job.id).startswith("host:1:")

    first.kill()
    processes.worker()

    processes.wait_for_start(job.id, claim=2)
    assert processes.value(query, job.id).startswith("host:1:")
    gate.touch()
    processes.wait_for_status(job.id, "completed")
    processes.check_invariants([job.id])


def test_a_bulk_action_resumes_after_maintenance_is_killed(processes):
    dead = [factories.dead_job(job_name=quick.name).id for _ in range(6)]
    act = bulk.ask(None, "redrive", UnsuccessfulFilter(), pace=bulk.Pace(rate=4), total=6)

    def done():
        return BulkAct.objects.get(pk=act.pk).done

    first = processes.start("pgjobs_maintain")
    wait_until(done, "the first batch is done")
    first.kill()
    processes.connection.execute("UPDATE maintenance_leader SET expires_at = now()")
    processes.maintenance()

    wait_until(lambda: done() == len(dead), "all are done")
    redriven = ActiveJob.objects.order_by("pk").values_list("pk", "generation")
    assert list(redriven) == [(job_id, 1) for job_id in dead]
