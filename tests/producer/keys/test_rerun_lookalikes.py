"""Schedules that look like loops go on, and loops that look like next runs end."""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta
from functools import partial
from itertools import count

import pytest
from asgiref.sync import sync_to_async
from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.db.models import Manager
from django.utils import timezone

from django_pgjobs import Cancel, JobContext, Snooze
from django_pgjobs.exceptions import LeaseLost
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.store.maintenance.upkeep import reap_leases
from django_pgjobs.testing import advance, run_jobs

pytestmark = pytest.mark.usefixtures("tables")

LIMIT = 25
MANY = LIMIT + 3


class Rows(Manager):
    """An ORM method that enqueues, as a receiver of ``post_save`` would."""

    def create(self, job, at):
        job.using(replace=True, at=at).enqueue()


def drain():
    """Run the jobs, and return how many have completed and how many are dead."""
    for _ in range(MANY + 3):
        run_jobs(max_jobs=MANY + 3, raise_errors=False)
        if not ActiveJob.objects.exists():
            statuses = list(CompletedJob.objects.values_list("status", flat=True))
            return statuses.count("completed"), statuses.count("dead")
        advance("1h")
    pytest.fail("The job is in an endless loop.")


class TestTimes:
    @pytest.mark.parametrize("delay", [None, 5])
    def test_an_overdue_schedule_can_start_without_a_time(self, declare, delay):
        times = [f"2020-01-0{day}T00:00Z" for day in (1, 2, 3)]

        @declare(unique_by=[])
        def tick():
            if times:
                Rows().create(tick, times.pop(0))

        tick.using(delay=delay).enqueue()

        assert drain() == (4, 0)

    @pytest.mark.parametrize(("first", "runs"), [("2020-01-01T00:00Z", 1), (None, 2)])
    def test_a_time_that_never_changes_runs_once(self, declare, first, runs):
        @declare(unique_by=[])
        def remind():
            Rows().create(remind, "2020-01-01T00:00Z")

        remind.using(at=first).enqueue()

        assert drain() == (runs, 0)

    @pytest.mark.slow
    @pytest.mark.parametrize(("follows_clock", "ends"), [(False, (MANY, 0)), (True, (LIMIT, 1))])
    def test_a_schedule_may_stay_equally_late(self, declare, monkeypatch, follows_clock, ends):
        # With this tolerance, every time is equally late, however slow the machine is.
        monkeypatch.setattr("django_pgjobs.handler.reruns._CLOCK_SKEW", 10**6)
        first = timezone.now() - timedelta(hours=1)
        runs = count(1)

        @declare(unique_by=[])
        def tick():
            if (number := next(runs)) < MANY:
                jitter = number**2 if follows_clock else 0
                Rows().create(tick, first + timedelta(seconds=number, microseconds=jitter))

        tick.using(at=first).enqueue()

        assert drain() == ends


@pytest.mark.parametrize(("is_saved", "runs"), [(True, 1), (False, 3)])
def test_a_hook_belongs_to_the_coroutine_that_registers_it(declare, monkeypatch, is_saved, runs):
    numbers = count(1)

    async def defer():
        request = index.using(replace=True, delay=5)
        await sync_to_async(transaction.on_commit)(request.enqueue)

    async def asave(self):
        await defer()

    @declare(unique_by=[])
    async def index():
        if next(numbers) < 3:
            await (Group().asave() if is_saved else defer())

    monkeypatch.setattr(Group, "asave", asave)
    index.enqueue()

    assert drain() == (runs, 0)


@pytest.mark.parametrize("kind", ["debounce", "replace", "plain"])
@pytest.mark.parametrize("error", [ConnectionError, Cancel, partial(Snooze, 60)])
@pytest.mark.parametrize("is_cancelled", [True, False])
def test_only_a_cancellation_ends_a_poller_that_raises(declare, kind, error, is_cancelled):
    @declare(unique_by=[], debounce=5 if kind == "debounce" else None)
    def poll(context: JobContext):
        poll.using(delay="1d", replace=kind == "replace").enqueue()
        # What a request leaves behind if the next run was uncommitted at the time.
        ActiveJob.objects.filter(pk=context.id).update(cancel_requested=is_cancelled)
        raise error()

    first = poll.using(delay=0).enqueue()
    run_jobs(max_jobs=1, raise_errors=False)

    assert ActiveJob.objects.exclude(pk=first.id).exists() is not is_cancelled


@pytest.mark.parametrize("kind", ["debounce", "replace", "plain"])
@pytest.mark.parametrize("is_cancelled", [True, False])
def test_only_a_cancellation_ends_a_poller_that_loses_its_lease(declare, kind, is_cancelled):
    hour = timedelta(hours=1)

    @declare(unique_by=[], debounce=5 if kind == "debounce" else None)
    def poll(context: JobContext):
        poll.using(delay="1d", replace=kind == "replace").enqueue()
        own = ActiveJob.objects.filter(pk=context.id)
        own.update(cancel_requested=is_cancelled, lease_expires=timezone.now() - hour)
        reap_leases(connection, limit=1, backoff_base=hour, backoff_cap=hour)

    first = poll.using(delay=0).enqueue()
    with suppress(LeaseLost):
        run_jobs(max_jobs=1)

    assert ActiveJob.objects.exclude(pk=first.id).exists() is not is_cancelled
