"""Cron schedules fire when a test advances time."""

from __future__ import annotations

from datetime import UTC, timedelta

import pytest
from django.utils import timezone

from django_pgjobs import JobContext
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations.actions.schedules import pause_schedule, put_schedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.testing import advance, enqueued, run_jobs
from tests.app.jobs import echo, noop


@pytest.fixture
def report(declare, monkeypatch, db):
    """Return a daily job that records its scheduled time. There is a second schedule too."""
    monkeypatch.setattr(registry, "_schedules", dict(registry._schedules))

    @declare(name="tests.report", cron="0 6 * * *", timezone="UTC")
    def report(context: JobContext) -> str:
        return context.slot.at.isoformat()

    synchronize(registry)
    put_schedule(None, noop, name="often", cron="* * * * *")
    return report


def slots(runs):
    return [run.result for run in runs]


def test_a_job_is_enqueued_for_each_scheduled_time(report):
    advance("3 days", schedules=[report])

    assert enqueued(report) == [{}, {}, {}]
    assert enqueued(noop) == []
    assert len(run_jobs()) == 3


@pytest.mark.slow
def test_a_schedule_continues_from_the_previous_advance(report):
    seen = []
    for _ in range(3):
        advance("1 day", schedules=[report])
        seen += slots(run_jobs())

    tomorrow = (timezone.now() + timedelta(days=1)).astimezone(UTC)
    assert len(set(seen)) == 3
    assert seen == sorted(seen)
    assert seen[0] < tomorrow.isoformat()


def test_schedules_are_found_by_name_and_fire_in_order(report):
    put_schedule(None, echo, name="noon", cron="0 12 * * *", timezone="UTC")

    advance("2 days", schedules=["noon", report])

    assert len(enqueued(report)) == len(enqueued(echo)) == 2
    runs = run_jobs()
    assert [run.name for run in runs[:2]] in (
        ["tests.report", "tests.echo"],
        ["tests.echo", "tests.report"],
    )


@pytest.mark.slow
def test_ticks_during_an_unfinished_job_follow_the_overlap_policy(report):
    put_schedule(None, echo, name="hourly", cron="0 * * * *", overlap="skip")

    advance("3h", schedules=["hourly"])
    assert len(run_jobs()) == 1
    advance("3h", schedules=["hourly"])

    assert len(run_jobs()) == 1


def test_other_schedules_stay_as_they_are(report):
    before = CronSchedule.objects.filter(name="often").values().get()

    advance("1 day", schedules=[report])

    assert CronSchedule.objects.filter(name="often").values().get() == before


def test_a_schedule_that_is_not_there_or_paused_is_an_error(report):
    with pytest.raises(LookupError, match=r"'nightly'.* often, tests\.report"):
        advance("1 day", schedules=["nightly"])
    pause_schedule(None, CronSchedule.objects.get(name="often").pk)
    with pytest.raises(LookupError, match="paused"):
        advance("1 day", schedules=[noop])
