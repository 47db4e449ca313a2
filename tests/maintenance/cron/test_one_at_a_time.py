"""Two runs of a schedule don't run at the same time, however they were released."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import JobContext, Limit, ScheduleOptions, operations, schedule
from django_pgjobs.definitions.registry import Registry, registry
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.models import Limit as LimitRow
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.states import Outcome
from django_pgjobs.store.claim.claiming import count_limited_jobs
from django_pgjobs.store.operations.administer import reschedule_jobs
from django_pgjobs.store.operations.redrives import redrive_jobs
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.worker.unblocker import StrayFinder
from tests.maintenance.schedules import DEFAULTS, HOUR, MIDNIGHT, hourly
from tests.worker.turns import Turns, registry_of, worker

__all__ = ["worker"]

pytestmark = pytest.mark.quick


def nothing():
    pass


def fire(connection, *hours):
    """Run the scheduler at these hours, and return the ids of the new jobs."""
    scheduler = Scheduler(registry=Registry(), defaults=DEFAULTS)
    times = [MIDNIGHT + hour * HOUR for hour in hours]
    reports = [scheduler.run_once(connection, batch_size=10, now=now) for now in times]
    return [job_id for report in reports for job_id in report.touched]


def serial(**fields):
    return hourly(job_name="tests.noop", one_at_a_time=True, **fields)


def ids(jobs):
    return [job.id for job in jobs]


def test_every_time_gets_a_run_and_they_start_in_order(connection, worker):
    serial()

    for job_id in fire(connection, 1, 2, 3):
        (running,) = worker.begin()
        assert running.id == job_id
        assert worker.begin() == []
        worker.end(running)

    assert not ActiveJob.objects.exists()
    assert connection.execute("SELECT FROM job_seats").rowcount == 0


def test_runs_that_allow_it_overlap_and_pass_no_gate(connection, worker):
    hourly(job_name="tests.noop")
    fire(connection, 1, 2, 3)

    assert [job.gates for job in worker.begin()] == [(), (), ()]


def test_other_schedules_and_tenants_do_not_wait(connection, worker):
    for name, tenant in [("a", 1), ("a", 2), ("b", 2)]:
        serial(name=name, tenant_id=tenant)
    first = fire(connection, 1)
    fire(connection, 2)

    assert sorted(ids(worker.begin())) == first


def test_a_backoff_holds_nothing_and_retried_runs_take_turns(connection, worker):
    serial()
    runs = fire(connection, 1, 2, 3)
    for _ in runs:
        (running,) = worker.begin()
        worker.fail(running, delay=HOUR)

    reschedule_jobs(connection, runs, at=None, delay=None)

    assert ids(worker.begin()) == runs[:1]


@pytest.mark.parametrize("overlap", ["skip", "queue_one"])
def test_redriven_runs_take_turns(connection, worker, overlap):
    hourly(job_name="tests.noop", overlap=overlap)
    runs = []
    for hour in (1, 2, 3):
        runs += fire(connection, hour)
        worker.fail(*worker.begin(), may_retry=False)

    redrive_jobs(connection, runs, "{}")

    (running,) = worker.begin()
    worker.end(running)
    assert sorted(ids([running, *worker.drain()])) == runs


def test_a_sleeping_workflow_lets_the_next_run_start(connection, worker):
    serial()
    runs = fire(connection, 1, 2)

    worker.fail(*worker.begin(), outcome=Outcome.SNOOZED, delay=HOUR, is_suspension=True)

    assert ids(worker.begin()) == runs[1:]
    connection.execute("UPDATE jobs_active SET status = 'pending' WHERE id = %s", runs[:1])
    assert worker.begin() == []


def test_a_renamed_schedule_waits_for_its_earlier_run(connection, worker):
    serial()
    fire(connection, 1)
    worker.begin()
    CronSchedule.objects.update(name="renamed")

    fire(connection, 2)

    assert worker.begin() == []


def test_a_declared_limit_applies_too_and_is_the_only_one_listed(connection):
    worker = Turns(connection, registry_of(limits=[Limit("api", concurrency=2)]))
    for tenant in (1, 2, 3):
        serial(tenant_id=tenant)
    runs = fire(connection, 1, 2)

    running = worker.begin()

    assert len({job.tenant_id for job in running}) == len(running) == 2
    assert list(LimitRow.objects.values_list("name", flat=True)) == ["api"]
    assert {one.name for one in count_limited_jobs(connection, None)} == {"api"}
    worker.end(*running)
    assert sorted(ids([*running, *worker.drain()])) == runs


def test_a_waiting_run_is_no_stray(connection, worker):
    serial()
    runs = fire(connection, 1, 2)
    worker.begin()

    StrayFinder(registry_of()).look(connection)

    assert ActiveJob.objects.get(pk=runs[1]).status == "blocked"


def test_manual_runs_wait_and_clones_do_not(connection, worker):
    row = serial()
    first, _second = (operations.run_schedule(row.pk) for _ in range(2))
    operations.clone(first)

    assert len(worker.begin()) == 2
    assert ActiveJob.objects.get(status="blocked").meta["schedule"] == row.name


@pytest.mark.django_db
class TestDeclarations:
    @pytest.mark.parametrize(
        ("options", "stored"),
        [
            ({}, ("allow", True)),
            ({"catch_up": "catch_up"}, ("allow", True)),
            ({"overlap": "allow"}, ("allow", None)),
            ({"overlap": "skip"}, ("skip", None)),
        ],
    )
    def test_only_an_undeclared_overlap_makes_runs_wait(self, declare, options, stored):
        declare(name="invoices", cron="@hourly", **options)(nothing)
        synchronize(registry)
        CronSchedule.objects.update(one_at_a_time=None)

        synchronize(registry)

        row = CronSchedule.objects.get(name="invoices")
        assert (row.overlap, row.one_at_a_time) == stored

    def test_the_default_reads_as_allow(self):
        assert ScheduleOptions(cron="@daily").overlap == "allow"

    def test_run_jobs_runs_every_time_in_order(self, declare):
        seen = []

        @declare(name="invoices")
        def invoices(context: JobContext):
            seen.append(context.slot.at)

        schedule(invoices, every=timedelta(minutes=5))
        synchronize(registry)

        advance("20 minutes", schedules=[invoices])
        run_jobs()

        assert len(seen) == 4
        assert seen == sorted(seen)
