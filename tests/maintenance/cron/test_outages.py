"""After an outage, a schedule resumes within one period, and forgets no collapsed time."""

from __future__ import annotations

from datetime import datetime

import pytest

from django_pgjobs import Backoff, Retry
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry, registry
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import ActiveJob, CompletedJob, CronSchedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.states import Outcome
from django_pgjobs.store.operations.administer import reschedule_jobs
from django_pgjobs.testing import advance, run_jobs
from tests.maintenance.schedules import DEFAULTS, HOUR, MIDNIGHT, MINUTE, hourly
from tests.store.calls import claim_jobs, complete, end

CENTURY = 36_500 * 24 * HOUR


def nothing():
    pass


@pytest.fixture
def at(connection):
    """Return a function that runs the scheduler some hours after midnight."""
    known = Registry()
    known.add(JobDefinition(name="tests.unique", function=nothing, unique_by=()))
    scheduler = Scheduler(registry=known, defaults=DEFAULTS)
    return lambda hours: scheduler.run_once(connection, batch_size=9, now=MIDNIGHT + hours * HOUR)


def fail(connection, **ending):
    """Fail the pending job. Unless ``ending`` says otherwise, with a long default backoff."""
    (job,) = claim_jobs(connection).jobs
    end(connection, job, **{"delay": CENTURY, "is_delay_fixed": True, **ending})
    return ActiveJob.objects.get()


@pytest.mark.quick
class TestBackoff:
    @pytest.mark.parametrize("overlap", ["skip", "queue_one"])
    def test_each_time_adds_a_try_that_changes_nothing_if_it_fails(self, connection, at, overlap):
        hourly(overlap=overlap)
        at(1)
        first = fail(connection)

        for hour in (2, 3, 4, 5):
            assert at(hour).touched == []
            again = fail(connection, delay=None)
            assert (again.status, again.attempt) == ("failed", 1)
            assert abs(again.scheduled_at - first.scheduled_at) < MINUTE

    @pytest.mark.parametrize(
        "ending",
        [
            {"is_delay_fixed": False},
            {"spread": MINUTE},
            {"outcome": Outcome.SNOOZED, "is_suspension": True},
        ],
    )
    def test_a_delay_that_the_job_asked_for_stays(self, connection, at, ending):
        hourly(overlap="skip")
        at(1)
        job = fail(connection, **ending)

        at(2)

        assert ActiveJob.objects.get().scheduled_at == job.scheduled_at

    def test_a_time_that_an_operator_chose_stays(self, connection, at):
        hourly(overlap="skip")
        at(1)
        reschedule_jobs(connection, [fail(connection).pk], at=None, delay=CENTURY)

        at(2)

        assert ActiveJob.objects.get().status == "failed"

    def test_a_schedule_that_allows_overlaps_keeps_its_backoff(self, connection, at):
        hourly(overlap="allow")
        at(1)
        job = fail(connection)

        at(2)

        assert ActiveJob.objects.get(pk=job.pk).status == "failed"

    def test_the_try_has_the_jitter_of_its_time(self, connection, at):
        hourly(overlap="skip")
        at(1)
        fail(connection)
        CronSchedule.objects.update(jitter=30 * MINUTE)

        at(2)

        due_in = ActiveJob.objects.get().scheduled_at - (MIDNIGHT + 2 * HOUR)
        assert 0 * MINUTE < due_in < 30 * MINUTE


@pytest.mark.django_db
class TestFiveMinuteSchedule:
    @pytest.fixture
    def periods(self, declare, settings):
        """Return a function that says in which of some periods a failing handler is called."""
        settings.PGJOBS = {**settings.PGJOBS, "BACKOFF_BASE": 12 * MINUTE, "BACKOFF_CAP": HOUR}

        def periods(count, error, **options):
            @declare(name="supplier", every=5 * MINUTE, overlap="skip", **options)
            def supplier():
                raise error

            synchronize(registry)
            called = []
            for number in range(count):
                advance(5 * MINUTE, schedules=[supplier])
                called += [number] * len(run_jobs(raise_errors=False))
            return called

        return periods

    def test_is_tried_in_every_period_and_dies_no_sooner(self, periods):
        # Its backoffs take 12 and 24 minutes.
        assert periods(7, OSError(), max_attempts=3) == list(range(7))
        assert not CompletedJob.objects.exists()

    def test_still_dies(self, periods):
        periods(11, OSError(), max_attempts=3)

        assert CompletedJob.objects.get().status == "dead"

    def test_waits_for_its_own_delay(self, periods):
        assert periods(4, Retry(delay=HOUR)) == [0]

    def test_waits_for_its_own_backoff(self, periods):
        assert periods(4, OSError(), backoff=Backoff(base=HOUR, cap=HOUR)) == [0]


def hours_of_next_job(connection):
    """Complete the pending job, and return the hours that it was told about, with its own."""
    (job,) = claim_jobs(connection).jobs
    meta = ActiveJob.objects.get(pk=job.id).meta
    complete(connection, job)
    times = [*meta.get("missed", {"slots": []})["slots"], meta["slot"]]
    return [datetime.fromisoformat(text).hour for text in times]


@pytest.mark.quick
class TestCollapse:
    def test_skip_keeps_missed_times_but_not_one_that_was_skipped_on_time(self, connection, at):
        hourly(catch_up="collapse", overlap="skip")
        for hour in (1, 2, 5.5, 6):
            at(hour)
        assert hours_of_next_job(connection) == [1]

        at(7)
        assert hours_of_next_job(connection) == [3, 4, 5, 7]
        at(8)
        assert hours_of_next_job(connection) == [8]

    @pytest.mark.parametrize(("last", "hours"), [(4.6, [2, 3, 4]), (5, [2, 3, 4, 5])])
    def test_queue_one_gives_them_to_the_run_that_waits(self, connection, at, last, hours):
        hourly(catch_up="collapse", overlap="queue_one")
        for hour in (1, 4.5, last):
            at(hour)
        assert hours_of_next_job(connection) == [1]

        at(last + 0.1)
        assert hours_of_next_job(connection) == hours
        at(hours[-1] + 1)
        assert hours_of_next_job(connection) == [hours[-1] + 1]

    def test_they_outlast_a_duplicate(self, connection, at):
        hourly(job_name="tests.unique", catch_up="collapse")
        at(1)
        at(3.5)
        assert hours_of_next_job(connection) == [1]

        at(4)
        assert hours_of_next_job(connection) == [2, 3, 4]

    def test_only_the_limit_is_kept(self, connection, at):
        hourly(catch_up="collapse", overlap="skip", catch_up_limit=2)
        for hour in (1, 3.5, 5.5):
            at(hour)
        hours_of_next_job(connection)

        at(6)

        assert ActiveJob.objects.get().meta["missed"]["is_all"] is False
        assert hours_of_next_job(connection) == [4, 5, 6]

    def test_a_restart_drops_them(self, connection, at):
        hourly(catch_up="collapse", overlap="skip")
        at(1)
        at(3.5)
        hours_of_next_job(connection)
        CronSchedule.objects.update(active_since=MIDNIGHT + 3.6 * HOUR)

        at(4)

        assert hours_of_next_job(connection) == [4]


@pytest.mark.django_db
class TestUniqueJob:
    @pytest.fixture
    def periods(self, declare, settings):
        """Return a function that says in which of four periods a failing unique job is called."""
        settings.PGJOBS = {**settings.PGJOBS, "BACKOFF_BASE": 2 * HOUR, "BACKOFF_CAP": 2 * HOUR}

        def periods(error, *, is_enqueued=False, **options):
            @declare(name="supplier", every=5 * MINUTE, unique_by=(), max_attempts=3, **options)
            def supplier():
                raise error

            synchronize(registry)
            if is_enqueued:
                supplier.enqueue()
            called = []
            for number in range(4):
                advance(5 * MINUTE, schedules=[supplier])
                called += [number] * len(run_jobs(raise_errors=False))
            return called

        return periods

    @pytest.mark.parametrize("is_enqueued", [False, True])
    @pytest.mark.parametrize("overlap", [None, "allow", "skip", "queue_one"])
    def test_the_holder_of_the_key_is_tried_in_every_period(self, periods, overlap, is_enqueued):
        options = {"overlap": overlap} if overlap else {}

        assert periods(OSError(), is_enqueued=is_enqueued, **options) == [0, 1, 2, 3]
        assert ActiveJob.objects.get().attempt == 1

    @pytest.mark.parametrize("is_enqueued", [False, True])
    def test_it_waits_for_its_own_delay(self, periods, is_enqueued):
        assert periods(Retry(delay=HOUR), is_enqueued=is_enqueued) == [0]
