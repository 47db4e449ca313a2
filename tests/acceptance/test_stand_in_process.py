"""A plain worker stands in for maintenance."""

from __future__ import annotations

import json
import signal
from contextlib import closing
from datetime import timedelta

import pytest

from django_pgjobs import monitoring
from django_pgjobs.management.commands.pgjobs_worker import Command, _choose_maintenance
from django_pgjobs.management.worker_process import MaintenanceMode
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from tests import factories
from tests.acceptance.jobs import quick
from tests.fixtures.workers import running_processes, wait_until
from tests.operations.schedule_code import code
from tests.security.roles import granted, site

pytestmark = pytest.mark.slow

__all__ = ["granted", "site"]

LEADS = "stand-in for maintenance became leader"
FIRED = "SELECT count(*) FROM cron_runs"
CONNECTED = """
    SELECT count(*) FROM pg_stat_activity
    WHERE application_name = 'pgjobs maintenance' AND datname = current_database()
"""


def make_overdue_schedule():
    since = factories.server_now() - timedelta(days=366)
    factories.CronScheduleFactory(
        job_name=quick.name, cron_expression="0 0 1 1 *", active_since=since
    )


def wait_for_line(process, line, count=1):
    wait_until(lambda: process.output().count(line) >= count, line)


@pytest.mark.parametrize(
    "options",
    [
        [],
        pytest.param(["--processes=2"], marks=pytest.mark.exhaustive),
        pytest.param(["--processes=2", "--preload"], marks=pytest.mark.exhaustive),
    ],
    ids=" ".join,
)
def test_a_worker_alone_fires_schedules_and_recovers_jobs(processes, options):
    make_overdue_schedule()
    lost = factories.running_job(lease_expired_by=timedelta(minutes=1), job_name=quick.name)

    worker = processes.worker(*options)

    processes.wait_for_status(lost.id, "completed")
    wait_until(lambda: processes.value(FIRED), "the schedule fires")
    assert "maintenance" not in [one["kind"] for one in monitoring.health()["problem_details"]]
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0
    assert worker.output().count("maintenance started") == 1
    assert not processes.value("SELECT count(*) FROM maintenance_leader")


@pytest.mark.parametrize(
    "command",
    ["pgjobs_maintain", pytest.param("pgjobs_worker --maintain", marks=pytest.mark.exhaustive)],
)
def test_it_keeps_the_history_and_gives_way_with_its_connection(processes, command):
    old = factories.completed_job(completed_at=factories.server_now() - timedelta(days=200))
    worker = processes.worker()
    wait_for_line(worker, "partitioner")
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"HISTORY_RETENTION": None})

    dedicated = processes.start(*command.split())

    wait_for_line(dedicated, "maintenance became leader")
    wait_for_line(worker, "is on standby")
    wait_until(lambda: processes.value(CONNECTED) == 1, "only the leader is connected")
    dedicated.send(signal.SIGTERM)
    wait_for_line(worker, LEADS, count=2)
    assert processes.status_of(old.id) == "completed"


@pytest.mark.parametrize("option", ["--no-maintain", "--until-empty"])
def test_some_workers_run_no_maintenance(processes, option):
    make_overdue_schedule()
    job = quick.enqueue()

    worker = processes.worker(option)

    processes.wait_for_status(job.id, "completed")
    assert "maintenance started" not in worker.output()
    assert not processes.value(FIRED)


def test_a_worker_in_a_test_run_does_not_stand_in():
    options = vars(Command().create_parser("manage.py", "pgjobs_worker").parse_args([]))

    assert _choose_maintenance(options) is MaintenanceMode.OFF


@pytest.mark.parametrize(("options", "is_kept"), [([], True), (["--maintain"], False)])
def test_a_stand_in_with_older_code_and_debug_removes_no_schedule(processes, options, is_kept):
    synchronize(code(newer={}))
    processes.environment["PGJOBS_TEST_DEBUG"] = "1"

    processes.worker(*options)

    assert CronSchedule.objects.filter(name__contains="newer", removed_at=None).exists() is is_kept


def test_only_a_worker_with_the_maintenance_role_stands_in(granted, tmp_path):
    with (
        closing(granted.superuser()) as superuser,
        running_processes(tmp_path, granted.url_as("worker"), superuser) as processes,
    ):
        # A transaction would keep seeing its first snapshot of pg_stat_activity.
        superuser.autocommit = True
        restricted = processes.worker()
        wait_for_line(restricted, "may not run maintenance")
        wait_until(lambda: not processes.value(CONNECTED), "it keeps no connection for that")

        processes.database_url = granted.url_as("maintenance")
        permitted = processes.worker()
        wait_for_line(permitted, "partitioner")

        assert LEADS not in restricted.output()
        assert "permission denied" not in restricted.output() + permitted.output()
        assert "WARNING" not in restricted.output()


@pytest.mark.exhaustive
def test_it_stands_in_and_gives_way_behind_pgbouncer(pooled_url, connection, tmp_path):
    make_overdue_schedule()
    with running_processes(tmp_path, pooled_url, connection) as processes:
        worker = processes.worker()
        wait_until(lambda: processes.value(FIRED), "the schedule fires")

        processes.maintenance()

        wait_for_line(worker, "is on standby")
        assert "failed" not in worker.output()
