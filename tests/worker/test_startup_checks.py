"""What a starting worker reports about its database."""

from __future__ import annotations

import pytest
from django.db import connections

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import CronSchedule
from django_pgjobs.worker.role_checks import explain_required_grants
from django_pgjobs.worker.startup_checks import StartupChecks
from tests.worker.options import worker_options


@pytest.fixture
def check(tables, declare, caplog):
    """Return a function that checks a worker with one schedule, and returns the log."""
    registry._definitions.clear()
    registry._schedules.clear()

    @declare(name="nightly", cron="@daily")
    def nightly() -> None: ...

    def check(concurrency=1, **options):
        StartupChecks(
            worker_id="w",
            options=worker_options(concurrency=concurrency),
            maintains=True,
            sends_alerts=True,
            **options,
        )._check_database(get_settings())
        return caplog.text

    return check


@pytest.mark.parametrize(("may_sync", "debug"), [(True, False), (False, True)])
def test_a_worker_warns_of_a_missing_schedule_and_too_few_connections(
    check, settings, may_sync, debug
):
    settings.DEBUG = debug

    log = check(concurrency=100_000, celery_connections=20, may_sync=may_sync)

    assert "nightly" in log
    assert "100026" in log
    assert not CronSchedule.objects.exists()


def test_a_development_server_syncs_the_schedules(check, settings):
    settings.DEBUG = True

    log = check(may_sync=True)

    assert CronSchedule.objects.get().job_name == "nightly"
    assert "pgjobs_schedules" not in log
    assert "pgjobs_roles" not in log


def test_missing_grants_keep_a_worker_from_starting_only_if_required(db, settings):
    assert explain_required_grants("default") is None

    with connections["default"].cursor() as cursor:
        cursor.execute("SET LOCAL ROLE pg_read_all_data")
    assert "jobs_active" in explain_required_grants("default")

    settings.PGJOBS = {"REQUIRE_GRANTS": False}
    assert explain_required_grants("default") is None
