"""Alerts on overdue schedules, one for each scheduled time."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs import signals
from django_pgjobs.maintenance.cron.overdue_schedules import ScheduleWatch
from django_pgjobs.models import CronSchedule
from tests import factories

MINUTE = timedelta(minutes=1)


@pytest.fixture
def heard():
    names = []

    def receiver(schedule, **kwargs):
        names.append((schedule.name, schedule.problem))

    signals.schedule_late.connect(receiver)
    yield names
    signals.schedule_late.disconnect(receiver)


def test_nothing_is_late(connection, heard):
    factories.CronScheduleFactory(next_run_at=factories.server_now() + MINUTE)

    assert ScheduleWatch().run_once(connection, batch_size=10).touched == []
    assert heard == []


def test_a_late_schedule_is_reported_once_for_each_tick(connection, heard, caplog):
    due = factories.server_now() - 10 * MINUTE
    factories.CronScheduleFactory(name="payroll", next_run_at=due)
    watch = ScheduleWatch()

    first = watch.run_once(connection, batch_size=10)
    again = watch.run_once(connection, batch_size=10)

    assert (first.touched, again.touched) == (["payroll"], [])
    assert "'payroll'" in caplog.text
    CronSchedule.objects.update(next_run_at=due + MINUTE)
    watch.run_once(connection, batch_size=10)
    assert heard == [("payroll", "")] * 2


def test_a_schedule_that_cannot_be_fired_is_reported(connection, heard):
    next_look = factories.server_now() + MINUTE
    factories.CronScheduleFactory(name="broken", next_run_at=next_look, problem="no such zone")

    ScheduleWatch().run_once(connection, batch_size=10)

    assert heard == [("broken", "no such zone")]


def test_a_receiver_that_raises_does_not_prevent_other_reports(connection, heard):
    def failing(**kwargs):
        raise RuntimeError

    factories.CronScheduleFactory.create_batch(2, active_since=factories.server_now() - 9 * MINUTE)
    signals.schedule_late.connect(failing)
    try:
        ScheduleWatch().run_once(connection, batch_size=10)
    finally:
        signals.schedule_late.disconnect(failing)

    assert len(heard) == 2


def test_schedules_that_stay_late_for_the_same_time_are_each_reported_once(connection, heard):
    due, watch = factories.server_now() - 10 * MINUTE, ScheduleWatch()

    for name in "abc":
        factories.CronScheduleFactory(name=name, next_run_at=due)
        watch.run_once(connection, batch_size=10)

    assert [name for name, _ in heard] == ["a", "b", "c"]


def create_daily(*, last_time_ago, created_ago):
    """Create a schedule that the scheduler has not seen, and return its last scheduled time."""
    now = factories.server_now()
    last_time = (now - last_time_ago).astimezone(UTC).replace(second=0, microsecond=0)
    factories.CronScheduleFactory(
        name="nightly",
        cron_expression=f"{last_time.minute} {last_time.hour} * * *",
        timezone="UTC",
        active_since=now - created_ago,
    )
    return last_time


def test_a_new_schedule_that_was_never_due_is_not_late(connection, heard):
    create_daily(last_time_ago=60 * MINUTE, created_ago=7 * MINUTE)

    assert ScheduleWatch().run_once(connection, batch_size=10).touched == []
    assert heard == []


def test_an_edited_schedule_that_has_run_on_time_is_not_late(connection, heard):
    last_time = create_daily(last_time_ago=60 * MINUTE, created_ago=9_000 * MINUTE)
    CronSchedule.objects.update(last_slot_at=last_time)

    assert ScheduleWatch().run_once(connection, batch_size=10).touched == []


def test_a_new_schedule_that_missed_its_first_time_is_late(connection, heard):
    create_daily(last_time_ago=5 * MINUTE, created_ago=60 * MINUTE)

    ScheduleWatch().run_once(connection, batch_size=10)

    assert heard == [("nightly", "")]


def test_a_new_schedule_is_late_since_its_first_time(connection, caplog):
    first_time = create_daily(last_time_ago=5 * MINUTE, created_ago=60 * MINUTE)

    ScheduleWatch().run_once(connection, batch_size=10)

    (record,) = caplog.records
    _, _, due_at, late_by, _ = record.args
    assert datetime.fromisoformat(due_at) == first_time
    assert 5 * MINUTE <= late_by < 30 * MINUTE


def test_a_new_schedule_with_an_unknown_time_zone_is_late(connection, heard):
    created_at = factories.server_now() - 7 * MINUTE
    factories.CronScheduleFactory(name="nightly", timezone="Nowhere/Land", active_since=created_at)

    ScheduleWatch().run_once(connection, batch_size=10)

    assert heard == [("nightly", "")]
