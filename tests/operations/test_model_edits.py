"""An edit through a model keeps the columns right that follow from the edited ones."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.definitions.registry import Registry
from django_pgjobs.definitions.schedules.slots import Defaults
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import CronSchedule, QueueConfig, Quota
from django_pgjobs.operations import put_schedule
from django_pgjobs.store.schedules import list_late_schedules
from tests import factories

HOUR = timedelta(hours=1)
YEAR = timedelta(days=365)

pytestmark = pytest.mark.usefixtures("connection")


@pytest.fixture
def fire(connection):
    """Return a function that counts the jobs fired some time after the schedule's last restart."""
    scheduler = Scheduler(registry=Registry(), defaults=Defaults(queue="default", max_attempts=1))

    def fire(after=timedelta(0)):
        now = CronSchedule.objects.latest("pk").active_since + after
        return len(scheduler.run_once(connection, batch_size=10, now=now).touched)

    return fire


def old_schedule(**fields):
    now = factories.server_now()
    usual = {"cron_expression": "@every 1h", "active_since": now - YEAR, "catch_up": "catch_up"}
    return factories.CronScheduleFactory(**usual | fields)


def save(row, **fields):
    for name, value in fields.items():
        setattr(row, name, value)
    row.save()
    # The instance doesn't know what the first save has changed.
    row.save()


def update(row, **fields):
    type(row).objects.update(**fields)


@pytest.mark.parametrize("edit", [save, update])
@pytest.mark.parametrize(
    "before", [{"cron_expression": "0 0 1 1 *"}, {"timezone": "Asia/Tokyo"}, {"enabled": False}]
)
def test_an_edited_schedule_fires_at_its_new_times_only(fire, edit, before):
    now = factories.server_now()
    row = old_schedule(next_run_at=now + YEAR, **before)

    edit(row, cron_expression="@every 1h", timezone="UTC", enabled=True)

    assert CronSchedule.objects.get().active_since >= now
    assert (fire(), fire(HOUR)) == (0, 1)


@pytest.mark.parametrize("is_refreshed", [False, True])
def test_a_stale_instance_repeats_no_run(fire, is_refreshed):
    row = CronSchedule.objects.get(pk=old_schedule().pk)
    fire(HOUR)
    if is_refreshed:
        row.refresh_from_db()
    fire(2 * HOUR)
    expected = CronSchedule.objects.values().get() | {"priority": 3}

    save(row, priority=3)

    assert CronSchedule.objects.values().get() == expected


def test_an_assigned_time_is_saved():
    row = old_schedule()
    save(row, next_run_at=row.active_since)
    assert CronSchedule.objects.get().next_run_at == row.active_since


def test_a_copy_of_a_schedule_starts_without_its_past(fire):
    save(old_schedule(next_run_at=factories.server_now() + YEAR), pk=None, name="copy")
    assert (fire(), fire(HOUR)) == (0, 1)


@pytest.mark.parametrize(("due_in", "late"), [(HOUR, 0), (-2 * HOUR, 1)])
def test_an_edit_neither_causes_nor_hides_lateness(connection, declare, due_in, late):
    @declare
    def digest(): ...

    put_schedule(digest, name="digest", cron="0 6 * * *")
    now = factories.server_now()
    CronSchedule.objects.update(
        cron_expression="0  6 * * *", active_since=now - YEAR, next_run_at=now + due_in
    )

    put_schedule(digest, name="digest", cron="0 6 * * *", priority=3)

    assert len(list_late_schedules(connection, late_after=HOUR, limit=9)) == late


@pytest.mark.parametrize("edit", [save, update])
def test_a_queue_is_paused_and_resumed_by_its_flag(edit):
    row = QueueConfig.objects.create(queue_name="mail", paused=True, pause_reason="outage")
    row.refresh_from_db()
    edit(row, paused=False)
    row.refresh_from_db()
    assert (row.paused_at, row.pause_reason) == (None, "")
    edit(row, paused=True)
    assert QueueConfig.objects.get().paused_at


@pytest.mark.parametrize("edit", [save, update])
def test_a_closed_breaker_forgets_earlier_failures(edit):
    now = factories.server_now()
    row = factories.BreakerFactory(state="open", changed_at=now, opened_at=now, retry_at=now)
    edit(row, state="closed")
    row.refresh_from_db()
    assert (row.opened_at, row.retry_at, row.changed_at > now) == (None, None, True)
    edit(row, state="open")
    row.refresh_from_db()
    assert row.opened_at == row.changed_at


@pytest.mark.parametrize("edit", [save, update])
def test_a_quota_for_other_jobs_forgets_its_counts(edit):
    edit(Quota.objects.create(queue_name="a", backlog=9, pending_jobs=9), queue_name="b")
    assert Quota.objects.values_list("backlog", "pending_jobs").get() == (None, None)
