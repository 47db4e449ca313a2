"""What the commands, health, the admin and alerts do on a copy that has no environment mark."""

from __future__ import annotations

import json
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.core.management.sql import emit_post_migrate_signal
from django.db import connection as django_connection

from django_pgjobs import monitoring
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob
from django_pgjobs.models.internal import AlertState, EnvironmentMark, Origin
from django_pgjobs.monitoring.alerts.watcher import Watcher
from django_pgjobs.monitoring.database.schema import explain_unusable
from django_pgjobs.store.copies.origin import Provenance, read_provenance
from tests import factories
from tests.night import ADMIN

from .databases import names_commands, pretend_to_be_a_copy

pytestmark = pytest.mark.usefixtures("outside_tests")


def migrate():
    emit_post_migrate_signal(0, False, "default", plan=[])


def mark_as_production():
    EnvironmentMark.objects.create(id=1, name="production")


def show_environment(*options):
    output = StringIO()
    call_command("pgjobs_environment", "--json", *options, stdout=output)
    return json.loads(output.getvalue())


@pytest.mark.quick
def test_health_and_the_doctor_name_both_commands(tables):
    pretend_to_be_a_copy()

    health = monitoring.health()

    assert not health["is_healthy"]
    assert names_commands(health["problems"][0])
    with pytest.raises(CommandError, match=r"'shop'.*pgjobs_environment --clear"):
        call_command("pgjobs_doctor")


@pytest.mark.parametrize("environment", ["", "staging"])
def test_migrate_names_both_commands_and_does_not_adopt(db, settings, capsys, environment):
    settings.PGJOBS = {"ENVIRONMENT": environment}
    factories.completed_job()
    pretend_to_be_a_copy()

    migrate()

    assert names_commands(capsys.readouterr().err)
    assert names_commands(explain_unusable("default"))
    assert not EnvironmentMark.objects.exists()


@pytest.mark.parametrize(
    ("add_row", "is_used"),
    [
        (factories.pending_job, False),
        (lambda: factories.cancelled_job(claims=0), False),
        (lambda: factories.completed_job(claims=1), True),
        (factories.JobWorkerFactory, True),
    ],
    ids=["pending", "cancelled", "completed", "worker"],
)
def test_migrate_stores_the_origin_only_if_workers_have_run(db, capsys, add_row, is_used):
    add_row()

    migrate()

    assert read_provenance(django_connection) == Provenance(is_original=is_used)
    assert not names_commands(capsys.readouterr().err)


def test_maintenance_fires_no_schedule(tables):
    past = factories.server_now().replace(year=2020, day=1)
    factories.CronScheduleFactory(cron_expression="* * * * *", active_since=past, next_run_at=past)
    pretend_to_be_a_copy()

    errors = Maintainer.from_settings(get_settings(), registry).run_once()

    assert errors
    assert all(names_commands(str(error)) for error in errors.values())
    assert not ActiveJob.objects.exists()


@pytest.mark.quick
def test_clearing_accepts_a_move_and_keeps_the_jobs(tables):
    factories.pending_job()
    pretend_to_be_a_copy()
    assert show_environment()["copy_of"] == "shop"

    for _ in range(2):
        assert show_environment("--clear")["copy_of"] == ""

    assert explain_unusable("default") is None
    assert ActiveJob.objects.exists()
    assert AuditEntry.objects.get(act="accept copy").subject == "shop"
    # Its own copies are recognized at once, and it could be upgraded.
    with django_connection.cursor() as cursor:
        cursor.execute("SELECT storage_id LIKE concat('%/', xmin) FROM pgjobs_origin")
        assert cursor.fetchall() == [(True,)]


def test_clearing_leaves_a_template_without_an_origin(db):
    show_environment("--clear")

    assert not Origin.objects.exists()


@pytest.mark.parametrize("environment", ["", "staging"])
def test_adopting_cancels_the_jobs_and_ends_the_refusal(db, settings, environment):
    settings.PGJOBS = {"ENVIRONMENT": environment}
    factories.pending_job()
    pretend_to_be_a_copy()

    call_command("pgjobs_adopt_copy", "--no-input")

    assert CompletedJob.objects.get().status == "cancelled"
    assert explain_unusable("default") is None
    assert read_provenance(django_connection).is_original


@pytest.mark.parametrize("make_foreign", [pretend_to_be_a_copy, mark_as_production])
@pytest.mark.parametrize("command", ["pgjobs_environment --clear", "pgjobs_adopt_copy --no-input"])
def test_both_commands_work_although_the_sequences_were_not_copied(db, make_foreign, command):
    make_foreign()
    factories.AuditEntryFactory(id=factories.AuditEntryFactory().pk + 1)

    call_command(*command.split())

    assert explain_unusable("default") is None


def test_the_question_names_the_original(db, monkeypatch, capsys):
    monkeypatch.setattr("sys.stdin", StringIO("no\n"))
    pretend_to_be_a_copy()

    with pytest.raises(CommandError, match="Not confirmed"):
        call_command("pgjobs_adopt_copy")

    assert "'shop'" in capsys.readouterr().out


def test_the_overview_names_both_commands_unless_there_is_a_mark(admin_client):
    assert not names_commands(admin_client.get(ADMIN).text)

    pretend_to_be_a_copy()
    assert names_commands(admin_client.get(ADMIN).text)

    EnvironmentMark.objects.create(id=1, name="production")
    assert not names_commands(admin_client.get(ADMIN).text)


@pytest.mark.parametrize("make_foreign", [pretend_to_be_a_copy, mark_as_production])
def test_a_copy_is_not_watched_for_alerts(tables, make_foreign, caplog):
    make_foreign()
    watcher = Watcher(get_settings(), maintains=True)

    watcher.step()

    # Only the holder of this lease sends alerts, and pings the monitor.
    assert not AlertState.objects.exists()
    assert "Cannot check for alerts" not in caplog.text

    call_command("pgjobs_environment", "--clear")
    watcher.step()
    watcher.resign()
    assert AlertState.objects.exists()


def test_missing_tables_are_an_outage_for_alerts(connection, caplog):
    watcher = Watcher(get_settings())
    connection.execute("ALTER INDEX pgjobs_origin_pkey RENAME TO elsewhere")
    try:
        watcher.step()
    finally:
        connection.execute("ALTER INDEX elsewhere RENAME TO pgjobs_origin_pkey")
        watcher.resign()

    assert "Cannot check for alerts" in caplog.text
