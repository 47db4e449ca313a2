"""A schedule fires only between its start and its end."""

from __future__ import annotations

from datetime import UTC, date, datetime

import pytest

from django_pgjobs import ScheduleOptions, schedule
from django_pgjobs.definitions.registry import Registry, registry
from django_pgjobs.exceptions import InvalidSchedule
from django_pgjobs.maintenance.cron.overdue_schedules import ScheduleWatch
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.store.schedules import list_late_schedules
from tests import factories
from tests.maintenance.schedules import DEFAULTS, HOUR, MIDNIGHT, MINUTE, hourly, slots

pytestmark = pytest.mark.quick


def nothing():
    pass


@pytest.fixture
def at(connection):
    scheduler = Scheduler(registry=Registry(), defaults=DEFAULTS)
    return lambda now=None: scheduler.run_once(connection, batch_size=9, now=now).touched


@pytest.mark.parametrize("hours", [range(1, 7), [9]], ids=["on time", "after downtime"])
def test_both_dates_are_included(connection, at, hours):
    row = hourly(catch_up="catch_up", start_at=MIDNIGHT + 2 * HOUR, end_at=MIDNIGHT + 4 * HOUR)

    for hour in hours:
        at(MIDNIGHT + hour * HOUR)

    assert slots() == ["15 02:00", "15 03:00", "15 04:00"]
    row.refresh_from_db()
    assert row.has_ended
    assert list_late_schedules(connection, late_after=MINUTE, limit=9) == []


def test_an_ended_schedule_that_the_scheduler_has_not_seen_is_not_overdue(connection):
    hourly(next_run_at=None, end_at=MIDNIGHT)

    assert ScheduleWatch().run_once(connection, batch_size=9).touched == []


@pytest.mark.parametrize(("name", "hours"), [("end_at", -9), ("start_at", 9)])
def test_wider_dates_add_no_past_time(at, name, hours):
    now = factories.server_now()
    dates = {name: now + hours * HOUR}
    row = hourly(cron_expression="@every 100d", active_since=MIDNIGHT - 9_000 * HOUR, **dates)
    CronSchedule.objects.update(last_slot_at=None, next_run_at=now + 9_000 * HOUR)

    CronSchedule.objects.update(**{name: None})

    assert at() == []
    row.refresh_from_db()
    assert now < row.next_run_at <= now + 2_400 * HOUR


def test_a_new_end_keeps_the_missed_run(at):
    hourly()

    CronSchedule.objects.update(end_at=factories.server_now() + HOUR)

    assert at()


@pytest.mark.django_db
@pytest.mark.parametrize("use_tz", [True, False])
def test_declared_dates_are_in_the_schedules_zone_and_sync_once(declare, settings, use_tz):
    settings.USE_TZ = use_tz
    options = {"timezone": "Asia/Tokyo", "start_at": "2030-01-01 09:00", "end_at": "2030-01-31"}
    schedule(declare(name="campaign")(nothing), cron="@daily", **options)

    assert "campaign" in synchronize(registry).created

    start, end = CronSchedule.objects.get(name="campaign").dates
    assert start == datetime(2030, 1, 1, tzinfo=UTC)
    assert end == datetime(2030, 1, 31, 14, 59, 59, tzinfo=UTC)
    assert not synchronize(registry)


@pytest.mark.parametrize(
    "options",
    [
        {"end_at": "soon"},
        {"end_at": 5},
        {"end_at": date(3000, 1, 1)},
        {"start_at": MIDNIGHT, "end_at": "2026-06-13"},
        {"start_at": date(2026, 6, 15), "end_at": date(2026, 6, 14)},
    ],
)
def test_an_invalid_end_is_refused(options):
    with pytest.raises(InvalidSchedule, match="end_at"):
        ScheduleOptions(cron="@daily", **options)
