"""Every kind of process refuses a copy of production, and runs a restore of it."""

from __future__ import annotations

import json
import signal

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs.models.internal import EnvironmentMark
from tests.app.jobs import noop
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive

REMEDY = "pgjobs_adopt_copy"

EMBEDDED = """
import threading
from django.core.signals import request_started
from django_pgjobs.embedded import run_worker_here

run_worker_here()
request_started.send(None)
for thread in threading.enumerate():
    if thread.name in {"pgjobs-embedded", "pgjobs-maintenance"}:
        thread.join()
"""


@pytest.fixture(autouse=True)
def _production(processes):
    EnvironmentMark.objects.create(id=1, name="production")


def name_site(processes, name):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"ENVIRONMENT": name})


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", [["pgjobs_worker"], ["shell", "-c", EMBEDDED]], ids=["command", "embedded"]
)
def test_a_worker_refuses_a_copy_and_runs_a_restore(processes, command):
    job = noop.enqueue()
    name_site(processes, "staging")

    refused = processes.start(*command)

    wait_until(lambda: REMEDY in refused.output(), "it refuses")
    if EMBEDDED in command:
        # It keeps checking, because nothing would restart it.
        refused.send(signal.SIGTERM)
    refused.wait()
    assert processes.status_of(job.id) == "pending"

    name_site(processes, "production")
    processes.start(*command)
    processes.wait_for_status(job.id, "completed")


@pytest.mark.parametrize("command", ["pgjobs_maintain", "pgjobs_maintain --once", "pgjobs_health"])
def test_maintenance_and_health_fail_on_a_copy(processes, command):
    name_site(processes, "staging")

    refused = processes.start(*command.split())

    assert refused.wait() != 0
    assert REMEDY in refused.output()


def test_a_worker_that_reconnects_to_a_copy_claims_nothing(processes, connection):
    name_site(processes, "production")
    worker = processes.worker()
    processes.wait_for_status(noop.enqueue().id, "completed")

    EnvironmentMark.objects.update(name="elsewhere")
    connection.execute(
        "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity "
        "WHERE datname = current_database() AND starts_with(application_name, 'pgjobs claim')"
    )
    job = noop.enqueue()

    wait_until(lambda: REMEDY in worker.output(), "the worker refuses the database")
    assert processes.status_of(job.id) == "pending"

    EnvironmentMark.objects.update(name="production")
    processes.wait_for_status(job.id, "completed")


def test_staging_cannot_adopt_the_database_of_a_running_production(processes, settings):
    settings.PGJOBS = {"ENVIRONMENT": "staging"}
    job = noop.using(delay="1h").enqueue()
    name_site(processes, "production")
    processes.worker()
    worker_id = wait_until(lambda: processes.value("SELECT worker_id FROM job_workers"), "its row")

    with pytest.raises(CommandError, match=worker_id):
        call_command("pgjobs_adopt_copy", "--no-input")

    assert processes.status_of(job.id) == "scheduled"
