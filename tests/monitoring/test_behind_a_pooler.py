"""Monitoring and maintenance work with the settings that are meant for PgBouncer."""

from __future__ import annotations

import json

import pytest
from psycopg.errors import UndefinedTable

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.monitoring.alerts.watcher import Watcher
from django_pgjobs.monitoring.metrics import UP, read_samples
from django_pgjobs.store.connections.sessions import SessionOptions, connect
from django_pgjobs.store.monitoring.explain import explain
from django_pgjobs.store.monitoring.server import read_only
from tests import factories
from tests.admin.rows import every_url
from tests.monitoring.findings import output_of


@pytest.fixture(params=[{"LISTEN": False}, {"LISTEN_DATABASE": "default"}], ids=str)
def pooled(request, settings, tables):
    settings.PGJOBS = request.param
    assert not get_settings().keeps_state
    return get_settings()


def test_a_read_only_block_has_one_snapshot_and_the_settings(pooled):
    show = (
        "SELECT current_setting('transaction_isolation'), "
        "current_setting('transaction_read_only'), current_setting('enable_seqscan')"
    )
    with connect("default", "pgjobs test", SessionOptions.from_settings(pooled)) as connection:
        with read_only(connection):
            assert connection.execute(show).fetchone() == ("repeatable read", "on", "off")
        with connection.transaction():
            assert connection.execute(show).fetchone() == ("read committed", "off", "off")


def test_a_plan_is_made_with_the_settings_of_a_worker(pooled):
    with connect("default", "pgjobs test", SessionOptions.from_settings(pooled)) as connection:
        connection.settings |= {"search_path": "pg_catalog"}

        with pytest.raises(UndefinedTable, match="jobs_completed"):
            explain(connection, "observe/list_dead_jobs", {})


def test_health_and_metrics_are_read(pooled):
    factories.pending_job(queue_name="email")

    health = json.loads(output_of("pgjobs_health", "--json"))

    assert [queue["queue"] for queue in health["queues"]] == ["email"]
    assert (UP, (), 1) in read_samples()


def test_the_check_for_alerts_succeeds(pooled, connection):
    watcher = Watcher(pooled)
    watcher.step()
    watcher.resign()

    # No maintenance is running.
    (state,) = connection.execute("SELECT state FROM pgjobs_alerts").fetchone()
    assert state["incidents"]


def test_every_maintenance_service_runs(pooled):
    factories.dead_job()

    assert Maintainer.from_settings(pooled, Registry()).run_once() == {}


def test_the_doctor_runs_every_check(pooled):
    checks = json.loads(output_of("pgjobs_doctor", "--json"))["checks"]

    findings = {check["id"]: check["findings"] for check in checks}
    assert findings["schema"] == []


def test_the_other_commands_that_read_work(pooled):
    job = factories.pending_job(queue_name="email")

    for command in (["why", job.id], ["show", job.id], ["list"], ["stats"]):
        assert output_of(f"pgjobs_{command[0]}", *command[1:])


@pytest.mark.exhaustive
def test_every_page_of_the_admin_opens(settings, admin_client):
    settings.PGJOBS = {"LISTEN": False}

    for address in ["/admin/django_pgjobs/", *every_url()]:
        assert admin_client.get(address).status_code < 500
