"""A scheduled job knows its local time and zone."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from django_pgjobs import JobContext, Retry, ScheduledSlot
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.operations import delete_schedule, put_schedule, run_schedule
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.maintenance.schedules import DEFAULTS
from tests.releases.schemas import migrate_old_rows

BERLIN = "Europe/Berlin"
WITHOUT_ZONE = {"schedule": "report", "slot": "2025-12-31T23:00:00+00:00"}


def local_time(context: JobContext) -> str:
    return context.slot.local_at.isoformat()


async def local_time_in_async_code(context: JobContext) -> str:
    return local_time(context)


@pytest.mark.parametrize(
    ("cron", "day", "expected"),
    [
        ("@monthly", "2025-12-31", ["2026-01-01T00:00:00+01:00"]),
        ("30 2 * * *", "2025-03-29", ["2025-03-29T02:30:00+01:00", "2025-03-30T03:00:00+02:00"]),
        ("0 6 * * *", "2025-10-25", ["2025-10-25T06:00:00+02:00", "2025-10-26T06:00:00+01:00"]),
    ],
)
def test_each_missed_run_has_its_local_time(connection, declare, cron, day, expected):
    start = datetime.fromisoformat(day).replace(tzinfo=UTC)
    factories.CronScheduleFactory(
        job_name=declare(local_time).name,
        cron_expression=cron,
        timezone=BERLIN,
        catch_up="catch_up",
        active_since=start,
    )
    scheduler = Scheduler(registry=registry, defaults=DEFAULTS)
    scheduler.run_once(connection, batch_size=9, now=start + timedelta(days=2))

    assert [run.result for run in run_jobs()] == expected


@pytest.mark.quick
def test_the_zone_outlasts_a_change_a_deletion_and_a_retry(db, declare):
    seen = []

    @declare
    def report(context: JobContext) -> None:
        slot = context.slot
        seen.append((slot.timezone, slot.local_at.hour, slot.at.hour))
        if context.attempt == 1:
            raise Retry

    put_schedule(report, name="report", cron="@daily", timezone="Asia/Tokyo")
    advance("1 day", schedules=["report"])
    CronSchedule.objects.update(timezone=BERLIN)
    run_jobs(raise_errors=False)
    delete_schedule("report")
    advance("1 hour")
    run_jobs()

    assert seen == [(ZoneInfo("Asia/Tokyo"), 0, 15)] * 2


def test_a_manual_run_has_the_time_of_its_request(db, declare):
    schedule = put_schedule(declare(local_time), name="report", cron="@daily", timezone=BERLIN)
    run_schedule(schedule.pk)
    delete_schedule("report")
    requested_at = ActiveJob.objects.get().created_at

    assert run_jobs()[0].result == requested_at.astimezone(ZoneInfo(BERLIN)).isoformat()


@pytest.mark.parametrize("handler", [local_time, local_time_in_async_code])
def test_a_job_without_a_stored_zone_gets_that_of_its_schedule(tables, declare, handler):
    factories.CronScheduleFactory(name="report", tenant_id=1, timezone="Asia/Tokyo")
    factories.CronScheduleFactory(name="report", tenant_id=2, timezone=BERLIN)
    declare(handler).using(tenant=2).enqueue()
    ActiveJob.objects.update(meta=WITHOUT_ZONE)
    migrate_old_rows()

    assert run_jobs()[0].result == "2026-01-01T00:00:00+01:00"


def test_an_unknown_zone_fails_only_the_job_that_asks_for_it(db, declare):
    @declare
    def report(context: JobContext) -> int:
        with pytest.raises(LookupError, match="'report'"):
            local_time(context)
        return context.slot.at.hour

    report.enqueue()
    ActiveJob.objects.update(meta=WITHOUT_ZONE)

    assert run_jobs()[0].result == 23


def test_a_slot_as_an_argument_has_only_its_fields_and_borrows_no_zone(db, declare):
    @declare
    def part(slot: ScheduledSlot) -> int:
        with pytest.raises(LookupError, match="with_timezone"):
            slot.local_at.date()
        return slot.with_timezone(BERLIN).local_at.year

    factories.CronScheduleFactory(name="report", timezone="Asia/Tokyo")
    at = datetime.fromisoformat(WITHOUT_ZONE["slot"])
    slot = ScheduledSlot(schedule="report", at=at).with_timezone(BERLIN)
    part.enqueue(slot)
    part.enqueue(replace(slot))

    with_zone, without_zone = ActiveJob.objects.values_list("payload", flat=True)
    assert with_zone == without_zone
    assert list(asdict(slot)) == ["schedule", "at", "missed", "is_all"]
    assert [run.result for run in run_jobs()] == [2026, 2026]


def test_a_slot_is_loaded_from_the_pickle_of_any_release():
    slot = ScheduledSlot(schedule="report", at=None).with_timezone(BERLIN)
    released_state = ["report", None, (), True]
    loaded = object.__new__(ScheduledSlot)

    loaded.__setstate__(released_state)

    assert loaded == slot
    assert slot.__getstate__()[:4] == released_state
    assert deepcopy(slot).timezone == ZoneInfo(BERLIN)
