"""The slot in the context of a scheduled job."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from threading import Event

import pytest

from django_pgjobs import JobContext, schedule
from django_pgjobs.definitions.registry import registry
from django_pgjobs.definitions.schedules.slots import Defaults, ScheduledSlot, build_firing
from django_pgjobs.maintenance.cron.due import MissedTimes
from django_pgjobs.store.schedules import fire_slots
from django_pgjobs.worker.attempts import build_context
from tests import factories
from tests.store import calls

HOURS = [datetime(2026, 6, 15, hour, tzinfo=UTC) for hour in range(5)]
DEFAULTS = Defaults(queue="default", max_attempts=3)


def slot_of(meta):
    return JobContext(id=1, name="n", _meta=meta).slot


def test_an_unscheduled_job_has_no_scheduled_time():
    assert slot_of(None) is None
    assert slot_of('{"tags": ["schedule of the day"]}') is None


def test_a_job_knows_its_schedule_and_its_slot():
    firing = build_firing(1, "daily", HOURS[3], None, DEFAULTS)

    assert slot_of(firing.meta) == ScheduledSlot(schedule="daily", at=HOURS[3])


def test_a_manual_run_has_no_scheduled_time():
    firing = build_firing(1, "daily", None, None, DEFAULTS)

    assert slot_of(firing.meta) == ScheduledSlot(schedule="daily", at=None)


def test_a_collapsed_job_lists_the_missed_times():
    missed = MissedTimes(tuple(HOURS[:2]), is_all=False)
    firing = build_firing(1, "daily", HOURS[3], None, DEFAULTS, missed=missed)

    slot = slot_of(firing.meta)

    assert (slot.missed, slot.is_all) == (tuple(HOURS[:2]), False)


def test_a_worker_passes_the_slot_on(connection):
    schedule, now = factories.CronScheduleFactory(name="daily"), factories.server_now()
    fire_slots(connection, [build_firing(schedule.pk, "daily", now, None, DEFAULTS)])
    (job,) = calls.claim_jobs(connection).jobs

    context = build_context(job, "worker-a", Event())

    assert context.slot == ScheduledSlot(schedule="daily", at=now)


@pytest.mark.parametrize(("options", "key"), [({}, "*"), ({"debounce": 60}, None)])
def test_a_scheduled_run_takes_the_unique_key_unless_it_is_debounced(declare, options, key):
    @declare(unique_by=[], **options)
    def rebuild() -> None: ...

    firing = build_firing(1, "daily", HOURS[3], registry.get(rebuild.name), DEFAULTS)

    assert firing.idempotency_key == key


def test_a_schedule_stores_each_option_in_place_of_its_jobs(declare):
    @declare(queue="usual", priority=1, max_attempts=9, payload_version=2)
    def report(kind): ...

    options = {
        "timezone": "Asia/Tokyo",
        "priority": 2,
        "max_attempts": 3,
        "catch_up": "collapse",
        "catch_up_limit": 1000,
        "overlap": "skip",
        "jitter": timedelta(hours=24),
        "expires": timedelta(days=36_525),
    }
    schedule(report, cron="@daily", queue="own", arguments={"kind": "a"}, **options)

    assert registry.schedules[-1].columns(default_timezone="UTC") == options | {
        "job_name": report.name,
        "cron_expression": "@daily",
        "queue_name": "own",
        "payload": {"kind": "a"},
        "payload_version": 2,
        "start_at": None,
        "end_at": None,
        "one_at_a_time": None,
    }


def test_a_schedule_inherits_the_options_of_its_job(declare):
    @declare(cron="@daily", priority=1, max_attempts=9, catch_up_limit=1)
    def report(): ...

    columns = registry.schedules[-1].columns(default_timezone="Asia/Tokyo")

    assert (columns["priority"], columns["max_attempts"], columns["timezone"]) == (
        1,
        9,
        "Asia/Tokyo",
    )


def test_a_run_gets_the_key_order_of_the_schedule_with_its_name_and_arguments(declare):
    @declare
    def report(**columns): ...

    schedule(report, cron="@daily", name="other", arguments={"a": 1, "b": 2})
    schedule(report, cron="@daily", name="daily", arguments={"a": 0, "b": 0}, tenant=1)
    schedule(report, cron="@daily", name="daily", arguments={"b": 2, "a": 1}, tenant=2)

    firing = build_firing(
        1,
        "daily",
        None,
        report.definition,
        DEFAULTS,
        payload='{"a": 1, "b": 2}',
        declared=registry.schedules,
    )

    assert '"key_order":"1,0"' in firing.meta
