"""A running worker reports missing maintenance, and schedules that differ from its code."""

from __future__ import annotations

import json
from datetime import timedelta
from types import SimpleNamespace

import pytest
from django.db.models import F

from django_pgjobs import monitoring
from django_pgjobs.conf import get_settings
from django_pgjobs.models import CronSchedule, JobWorker
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.store.maintenance.upkeep import take_leadership
from django_pgjobs.worker.checkups import Checkup
from tests import factories
from tests.monitoring.findings import output_of
from tests.operations.schedule_code import JOB, code

pytestmark = pytest.mark.usefixtures("tables")

HOUR = timedelta(hours=1)


def start_worker(registry, *, maintains=True):
    row = factories.JobWorkerFactory(started_at=factories.server_now())
    checkup = Checkup(get_settings(), registry, row.worker_id, maintains=maintains)
    checkup.check()
    return checkup


def outlast_a_deploy():
    JobWorker.objects.update(unsynced_since=F("unsynced_since") - HOUR)


def reported():
    problems = monitoring.health()["problem_details"]
    return " ".join(one["text"] for one in problems if one["kind"] == "unsynced_schedules")


def test_a_lasting_difference_is_reported_until_it_is_synced():
    worker = start_worker(code(daily={}))
    assert not reported()

    outlast_a_deploy()
    worker.check()

    assert "daily" in reported()
    checks = {one["id"]: one for one in json.loads(output_of("pgjobs_doctor", "--json"))["checks"]}
    assert "migrate" in checks["schedules"]["findings"][0]["detail"]
    synchronize(worker.registry)
    worker.check()
    assert not reported()


def test_old_workers_are_no_problem_while_a_newer_one_agrees():
    synchronize(code(daily={}))
    old = start_worker(code(daily={}))
    synchronize(code())
    new = start_worker(code())
    old.check()
    outlast_a_deploy()
    assert not reported()

    JobWorker.objects.filter(pk=new.worker_id).update(heartbeat_at=F("heartbeat_at") - HOUR)

    assert "daily" in reported()


def test_more_workers_do_not_hide_a_difference(settings):
    start_worker(code(daily={}))
    outlast_a_deploy()

    start_worker(code(daily={}))
    settings.PGJOBS = {"SCHEDULE_OWNER": "another project"}
    start_worker(code())

    assert "daily" in reported()


def test_a_leftover_schedule_counts_only_for_a_worker_that_has_its_job():
    synchronize(code(daily={}))
    worker = start_worker(code())
    assert not worker.check()

    worker.registry.add(JOB)
    worker.check()
    outlast_a_deploy()

    assert "daily" in reported()
    assert CronSchedule.objects.get().removed_at is None


def test_a_checkup_waits_for_no_locked_schedule(connection):
    synchronize(code(daily={}))
    with connection.transaction():
        connection.execute("SELECT FROM cron_schedules FOR UPDATE")

        assert start_worker(code(daily={"cron": "0 7 * * *"})).check()


def test_missing_maintenance_is_logged_once(caplog):
    worker = start_worker(code(), maintains=False)

    for _ in range(3):
        worker.check()

    assert caplog.text.count("pgjobs_maintain") == 1


def test_maintenance_that_starts_with_the_worker_is_not_missed(connection, caplog):
    worker = start_worker(code(), maintains=False)
    take_leadership(connection, name="maintenance", leader_id="leader", term=HOUR)

    worker.check()

    assert "pgjobs_maintain" not in caplog.text


def test_a_checkup_comes_sooner_only_to_confirm_a_finding():
    pauses = []

    def wait(seconds):
        pauses.append(seconds)
        return len(pauses) == 3

    Checkup(get_settings(), code(), "worker", maintains=False).run(SimpleNamespace(wait=wait))

    assert pauses == [5, 10, 60]
