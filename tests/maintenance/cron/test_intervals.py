"""Interval schedules: their declaration, their scheduled times, and how they fire."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs import ScheduleOptions, preview_schedule
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidSchedule
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations import put_schedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from tests.maintenance.schedules import DEFAULTS, HOUR, MIDNIGHT, hourly, slots


@pytest.mark.django_db
@pytest.mark.parametrize("every", [timedelta(minutes=90), 5400, "90 min"])
def test_an_interval_is_stored_as_text(declare, every):
    @declare(name="tests.rates", every=every)
    def rates():
        """Do nothing."""

    synchronize(registry)
    made = put_schedule(rates, name="own", every=every, start_at=MIDNIGHT)

    assert CronSchedule.objects.get(name="tests.rates").cron_expression == "@every 1h30m"
    assert made.cron_expression == "@every 1h30m from 2026-06-15T00:00:00+00:00"
    assert not synchronize(registry)


@pytest.mark.django_db
def test_another_spelling_does_not_restart_a_schedule():
    stored = hourly(name="own", cron_expression="0  9-9 * * *")

    made = put_schedule("tests.noop", name="own", cron="0  9-9 * * *", timezone="utc")

    assert made.active_since == stored.active_since


@pytest.mark.parametrize(
    ("options", "value"),
    [
        ({}, "every"),
        ({"every": HOUR, "cron": "@daily"}, "both"),
        ({"every": 0}, "0:00:00"),
        ({"every": -HOUR}, "-1 day"),
        ({"every": 1.5}, "0:00:01.5"),
        ({"every": timedelta.max}, "999999999"),
        ({"every": True}, "True"),
        ({"every": HOUR, "start_at": 9}, "start_at.*9"),
        ({"every": HOUR, "start_at": datetime(1, 1, 1)}, "0001"),
    ],
)
def test_an_invalid_interval_is_rejected(options, value):
    with pytest.raises(InvalidSchedule, match=value):
        ScheduleOptions(**options)


def test_an_interval_begins_at_its_start_and_follows_elapsed_time():
    found = preview_schedule(
        "@every 1d from 2026-10-24 09:00", "Europe/Berlin", count=2, after=MIDNIGHT
    )

    assert [f"{slot.at:%m-%d %H:%M %z}" for slot in found] == [
        "10-24 09:00 +0200",
        "10-25 08:00 +0100",
    ]


@pytest.mark.parametrize(("offset", "hour"), [("Z", 9), ("-04:00", 13), ("", 7)])
def test_the_offset_of_a_start_overrides_the_time_zone(offset, hour):
    text = f"@every 1d from 2026-07-01 09:00{offset}"

    (slot,) = preview_schedule(text, "Europe/Berlin", count=1, after=MIDNIGHT)

    assert slot.at == datetime(2026, 7, 1, hour, tzinfo=UTC)


def test_without_a_start_it_is_counted_from_1970_in_any_zone():
    (slot,) = preview_schedule("@every 1w", "Asia/Kathmandu", count=1, after=MIDNIGHT)

    assert slot.at == datetime(2026, 6, 18, tzinfo=UTC)


@pytest.mark.parametrize(
    ("catch_up", "missed"),
    [("skip", ["15 04:30"]), ("catch_up", ["15 03:00", "15 04:30"])],
)
def test_missed_runs_do_not_shift_the_later_ones(connection, catch_up, missed):
    hourly(cron_expression="@every 1h30m", catch_up=catch_up)
    scheduler = Scheduler(registry=registry, defaults=DEFAULTS)

    for hours in (1, 1.5, 1.5, 5, 6):
        scheduler.run_once(connection, batch_size=10, now=MIDNIGHT + hours * HOUR)

    assert slots() == ["15 01:30", *missed, "15 06:00"]
