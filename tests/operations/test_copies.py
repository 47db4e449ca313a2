"""``pgjobs_adopt_copy`` ends the work in a copy, and leaves a site's own database alone."""

from __future__ import annotations

import json
from datetime import timedelta
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.db import connection
from django.db.migrations.recorder import MigrationRecorder

from django_pgjobs import enqueue_batch
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob, CronSchedule, JobWorker
from django_pgjobs.models.internal import AlertState, EnvironmentMark
from django_pgjobs.operations import copies
from django_pgjobs.testing import run_jobs
from tests import factories


@pytest.fixture(autouse=True)
def _staging(settings):
    settings.PGJOBS = {"ENVIRONMENT": "staging"}


@pytest.fixture
def ran():
    return []


@pytest.fixture
def charge(declare, ran):
    @declare(name="copies.apologize")
    def apologize(order: int):
        ran.append(f"apologize {order}")

    @declare(name="copies.charge", on_failure=apologize)
    def charge(order: int):
        ran.append(f"charge {order}")

    # A worker stores the hooks when it starts.
    charge.enqueue(0)
    run_jobs()
    ran.clear()
    return charge


def adopt():
    output = StringIO()
    call_command("pgjobs_adopt_copy", "--no-input", "--json", stdout=output)
    return json.loads(output.getvalue())


def maintain():
    assert Maintainer.from_settings(get_settings(), registry).run_once() == {}


@pytest.mark.quick
def test_only_the_copys_own_jobs_run(tables, charge, ran, monkeypatch):
    monkeypatch.setattr(copies, "BATCH", 2)
    EnvironmentMark.objects.create(id=1, name="production")
    charge.using(delay="20 days").enqueue(1)
    charge.using(after_failed=charge.enqueue(2)).enqueue(3)
    enqueue_batch([charge.prepare(4)], always=charge.prepare(5))
    factories.running_job(job_name="copies.charge", payload={"order": 6})

    assert adopt()["cancelled_jobs"] == 6

    maintain()
    assert not ActiveJob.objects.exists()
    charge.enqueue(7)
    run_jobs()
    assert ran == ["charge 7"]
    assert EnvironmentMark.objects.get().name == "staging"
    assert AuditEntry.objects.get(act="adopt copy").jobs == 6


def test_a_later_cancellation_still_runs_its_hook(db, charge, ran):
    adopt()
    charge.enqueue(1)

    call_command("pgjobs_cancel", "--all")

    run_jobs()
    assert ran == ["apologize 1"]


@pytest.mark.parametrize("options", [{"group": "ann"}, {"unique_key": "ann"}])
def test_a_copied_job_does_not_block_a_new_one(db, charge, ran, options):
    charge.using(**options).enqueue(1)
    adopt()

    charge.using(**options).enqueue(2)

    run_jobs()
    assert ran == ["charge 2"]


def test_a_redrive_undoes_a_mistaken_adoption(db, charge, ran):
    first = charge.enqueue(1)
    second = charge.using(after=first).enqueue(2)
    running = factories.running_job(job_name="copies.charge", payload={"order": 3})
    adopt()

    call_command("pgjobs_redrive", first.id, second.id, running.id)

    run_jobs()
    assert sorted(ran) == ["charge 1", "charge 2", "charge 3"]


def test_stored_schedules_are_paused_and_declared_ones_do_not_catch_up(tables):
    past = factories.server_now() - timedelta(days=800)
    overdue = {"cron_expression": "@yearly", "active_since": past, "next_run_at": past}
    stored = factories.CronScheduleFactory(catch_up="catch_up", **overdue)
    declared = factories.CronScheduleFactory(owner="project", catch_up="catch_up", **overdue)
    factories.CronScheduleFactory(
        owner="project", overlap="queue_one", queued_slot_at=past, last_job_id=1, **overdue
    )
    factories.CronScheduleFactory(enabled=False)

    assert adopt()["paused_schedules"] == 1

    maintain()
    stored.refresh_from_db()
    declared.refresh_from_db()
    assert not ActiveJob.objects.exists()
    assert not stored.enabled
    assert declared.enabled
    assert declared.next_run_at > factories.server_now()
    assert AuditEntry.objects.get(act="adopt copy").details == {"paused_schedules": [stored.pk]}


def test_a_copied_bulk_redrive_is_stopped(tables):
    factories.dead_job()
    call_command("pgjobs_redrive", "--all", "--background")

    assert adopt()["stopped_bulk_actions"] == 1

    maintain()
    assert CompletedJob.objects.get().status == "dead"


def test_copied_heartbeats_and_alerts_are_deleted(db, settings):
    settings.PGJOBS = {"HEARTBEAT_INTERVAL": timedelta(seconds=0.1)}
    later = factories.server_now() + timedelta(hours=1)
    factories.JobWorkerFactory(heartbeat_at=later)
    AlertState.objects.create(id=1, watcher_id="production", expires_at=later, state={})

    adopt()

    assert not JobWorker.objects.exists()
    assert not AlertState.objects.exists()


def test_a_site_without_a_name_removes_the_mark(db, settings):
    settings.PGJOBS = {"ENVIRONMENT": ""}
    EnvironmentMark.objects.create(id=1, name="production")

    adopt()

    assert not EnvironmentMark.objects.exists()


@pytest.mark.quick
def test_a_database_with_the_sites_own_mark_is_refused_until_that_is_cleared(db):
    EnvironmentMark.objects.create(id=1, name="staging")
    factories.pending_job()

    with pytest.raises(CommandError, match="'staging'"):
        adopt()

    call_command("pgjobs_environment", "--clear")
    assert adopt()["cancelled_jobs"] == 1


def test_it_asks_even_without_a_terminal(db, monkeypatch):
    monkeypatch.setattr("sys.stdin", StringIO("no\nyes\n"))
    factories.pending_job()

    with pytest.raises(CommandError, match="Not confirmed"):
        call_command("pgjobs_adopt_copy")
    assert ActiveJob.objects.exists()

    call_command("pgjobs_adopt_copy")
    assert not ActiveJob.objects.exists()


def test_the_question_names_the_environment_that_would_lose_its_jobs(db, monkeypatch, capsys):
    monkeypatch.setattr("sys.stdin", StringIO("no\n"))
    EnvironmentMark.objects.create(id=1, name="production")

    with pytest.raises(CommandError, match="Not confirmed"):
        call_command("pgjobs_adopt_copy")

    assert "'production'" in capsys.readouterr().out


def test_the_sites_own_database_is_refused_before_the_question(db, monkeypatch):
    monkeypatch.setattr("sys.stdin", StringIO("no\n"))
    EnvironmentMark.objects.create(id=1, name="staging")

    with pytest.raises(CommandError, match="already belongs"):
        call_command("pgjobs_adopt_copy")


def test_a_role_that_may_miss_jobs_is_refused(db):
    with connection.cursor() as cursor:
        cursor.execute("ALTER TABLE jobs_active ENABLE ROW LEVEL SECURITY")
        cursor.execute("SET LOCAL ROLE pg_read_all_data")

    with pytest.raises(CommandError, match="hide rows of jobs_active"):
        adopt()


def test_a_copy_must_be_migrated_first(db):
    MigrationRecorder(connection).migration_qs.filter(
        app="django_pgjobs", name__gt="0033"
    ).delete()

    with pytest.raises(CommandError, match="migrate"):
        adopt()


def test_only_the_schedules_of_this_codebase_keep_firing(db, settings):
    settings.PGJOBS |= {"SCHEDULE_OWNER": "shop"}
    for owner in ("shop", "billing"):
        factories.CronScheduleFactory(owner=owner)

    adopt()

    assert CronSchedule.objects.get(enabled=True).owner == "shop"
