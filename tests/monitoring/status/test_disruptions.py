"""Health names a standby, a read-only database and a clock that was set back."""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta

import psycopg
import pytest
from django.contrib import admin
from django.contrib.auth.models import User
from django.core.management import call_command
from django.db import connections
from django.urls import reverse

from django_pgjobs import JobContext
from django_pgjobs.conf import get_settings
from django_pgjobs.models import ActiveJob, JobAttempt
from django_pgjobs.models.steps import JobStep
from django_pgjobs.monitoring.alerts.watcher import Watcher
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.monitoring.status.health_report import report_health
from django_pgjobs.store.maintenance.upkeep import record_worker
from django_pgjobs.store.monitoring.server import read_server_mode
from django_pgjobs.testing import run_jobs
from django_pgjobs.testing.clock import make_older
from tests import factories
from tests.fixtures.workers import wait_until
from tests.own_server import migrated_server

SECOND, HOUR = timedelta(seconds=1), timedelta(hours=1)


@pytest.fixture
def server(tables):
    """Point Django's connection and our sessions to a server of the test's own."""
    wrapper = connections["default"]
    with migrated_server() as server, pytest.MonkeyPatch.context() as patch:
        wrapper.close()
        for name, value in psycopg.conninfo.conninfo_to_dict(server.url()).items():
            patch.setitem(wrapper.settings_dict, name.removeprefix("db").upper(), value)
        yield server
        wrapper.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("kind", "words"), [("standby", "standby, so"), ("read_only", "is read-only")]
)
def test_every_report_names_why_writes_are_refused(
    *, server, client, settings, mailoutbox, capsys, kind, words
):
    settings.PGJOBS = {"ALERT_EMAILS": ["ops@example.com"], "ALERT_INTERVAL": SECOND}
    client.force_login(User.objects.create_superuser("ann"))
    job = factories.pending_job()
    make_older(ActiveJob.objects.all(), HOUR)
    watcher = Watcher(get_settings())
    watcher.step()
    connections["default"].close()
    if kind == "standby":
        (server.data_dir / "standby.signal").touch()
        (server.data_dir / "standby.signal").chmod(0o666)
    else:
        server.settings["default_transaction_read_only"] = True
    server.restart()

    wait_until(lambda: watcher.step() or mailoutbox, "the alert is sent")
    watcher.resign()
    texts = {"alert": mailoutbox[0].body}
    for command in ("pgjobs_health", "pgjobs_doctor", f"pgjobs_why {job.id}"):
        with suppress(SystemExit):
            call_command(*command.split())
        texts[command] = capsys.readouterr().out
    for url in (
        reverse("admin:app_list", args=["django_pgjobs"]),
        reverse("admin:django_pgjobs_databasestate_changelist"),
        reverse("admin:django_pgjobs_activejob_change", args=[job.id]),
    ):
        texts[url] = client.get(url, follow=True).text

    assert [one["kind"] for one in report_health()["problem_details"]] == [kind]
    assert [name for name, text in texts.items() if words not in text] == []
    assert [name for name, text in texts.items() if "pgjobs_worker" in text] == []
    for model in admin.site._registry:
        url = reverse(f"admin:{model._meta.app_label}_{model._meta.model_name}_changelist")
        assert client.get(url, follow=True).status_code == 200


@pytest.mark.parametrize(
    ("role", "mode"), [("pg_read_all_data", "writable"), ("NONE", "read_only")]
)
def test_a_read_only_role_for_monitoring_is_no_problem(connection, role, mode):
    info, options = connection.info, "-c default_transaction_read_only=on"
    with psycopg.connect(info.dsn, password=info.password, options=options) as reader:
        reader.execute(f"SET ROLE {role}")

        assert read_server_mode(reader) == mode


def stalls(connection):
    problems = read_health_data(connection, get_settings()).problems
    return " ".join(str(one) for one in problems if one.kind == "clock")


def test_a_jump_back_names_each_kind_of_stalled_work(connection, declare):
    @declare
    def sleeper(context: JobContext):
        context.sleep("nap", 30)

    sleeper.enqueue()
    run_jobs()
    delayed = factories.scheduled_job(job_name="tests.delayed")
    factories.failed_job(job_name="tests.retrying")
    factories.running_job(job_name="tests.orphaned")
    factories.scheduled_job(job_name="tests.unaffected")
    factories.CronScheduleFactory(name="tick")
    record_worker(
        connection,
        worker_id=factories.WORKER,
        hostname="h",
        pid=1,
        queues=[],
        concurrency=1,
        running=1,
    )
    assert stalls(connection) == ""

    for rows in (
        ActiveJob.objects.filter(pk=delayed.pk),
        JobAttempt.objects.all(),
        JobStep.objects.all(),
    ):
        make_older(rows, -HOUR)
    connection.execute("UPDATE jobs_active SET scheduled_at = scheduled_at + %s", [HOUR])
    connection.execute("UPDATE cron_schedules SET last_slot_at = now() + %s", [HOUR])
    connection.execute("UPDATE job_workers SET heartbeat_at = now() + %s", [HOUR])
    connection.execute("UPDATE jobs_active SET lease_expires = lease_expires + %s", [HOUR])

    text = stalls(connection)
    names = [sleeper.name, "delayed", "retrying", "orphaned", "'tick'", "unaffected"]
    assert [name for name in names if name not in text] == ["unaffected"]


def test_the_alerts_of_a_dead_watcher_are_taken_over_after_a_jump_back(connection, monkeypatch):
    connection.execute(
        "INSERT INTO pgjobs_alerts (watcher_id, expires_at) VALUES ('dead', now() + %s)", [HOUR]
    )
    watcher, holders = Watcher(get_settings()), []

    for seconds in (0, 1, 600):
        monkeypatch.setattr(
            "django_pgjobs.monitoring.alerts.watcher.monotonic", lambda now=seconds: now
        )
        watcher.step()
        holders += connection.execute("SELECT watcher_id = 'dead' FROM pgjobs_alerts").fetchone()
    watcher.resign()

    assert holders == [True, True, False]
