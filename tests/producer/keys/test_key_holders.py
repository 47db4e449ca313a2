"""Keys with several holders, with an expired holder, or with a holder under a former name."""

from __future__ import annotations

from contextlib import closing
from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs import JobContext, enqueue_batch, enqueue_many, get_job, operations
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.definitions.schedules.slots import Defaults
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import ActiveJob, CompletedJob, CronSchedule
from django_pgjobs.models.internal import BatchOutcome
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.store.gates.batches import keep_members
from django_pgjobs.store.gates.dependencies import keep_parents
from django_pgjobs.store.keys.unique_keys import prune_keys
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.testing.worker import InlineWorker
from tests import factories
from tests.app.jobs import noop
from tests.tiers import sample

pytestmark = pytest.mark.usefixtures("tables")

#: The first attempt with these amounts fails, is suspended, or is the last.
FAILS, SLEEPS, DIES = -1, -2, -3


@pytest.fixture
def paid():
    return []


@pytest.fixture
def deploy(declare, paid):
    """Return a function that declares a unique job, with its former names first."""

    def pay(context: JobContext, amount: int, employee: int = 7) -> None:
        if amount == SLEEPS:
            context.sleep("wait", 600)
        elif amount < 0 and context.attempt == 1:
            raise PermissionError if amount == DIES else ConnectionError
        paid.append(amount)

    def deploy(*names, **options):
        *former, name = names or ["old"]
        for one in former:
            del registry._definitions[one]
        options |= {"backoff": timedelta(minutes=10), "discard_on": PermissionError}
        return declare(name=name, former_names=former, unique_by="employee", **options)(pay)

    return deploy


def report() -> None:
    pass


def approved(job, delay=0):
    return job.using(after=noop.using(delay=delay).enqueue())


def run_all():
    for wait in (1, 300, 3600):
        advance(wait)
        run_jobs(raise_errors=False)


def fire():
    """Run the scheduler for one due time, and return the ids of the new jobs."""
    top = factories.server_now().replace(minute=0, second=0)
    now = CronSchedule.objects.get().next_run_at or top + timedelta(hours=1)
    scheduler = Scheduler(registry=registry, defaults=Defaults(queue="default", max_attempts=3))
    return scheduler.run_once(connection.connection, batch_size=10, now=now).touched


class TestSeveralHolders:
    @pytest.mark.parametrize("waiting", [2, 1])
    @pytest.mark.parametrize("amount", [FAILS, SLEEPS, DIES])
    def test_older_arguments_never_start_again(self, deploy, paid, amount, waiting):
        pay = deploy()
        first = approved(pay).enqueue(amount)
        run_jobs(raise_errors=False)
        for _ in range(waiting):
            approved(pay, 60).enqueue(3000)

        assert pay.using(replace=True).enqueue(3100).outcome == "replaced"
        run_all()
        assert paid == [3100] * waiting
        assert operations.redrive(first).conflicting == [first.id]

    def test_a_running_holder_is_not_retried(self, deploy, paid):
        pay = deploy()
        pay.enqueue(3000)
        run_jobs(crash_after="claim")
        advance(5)
        approved(pay).enqueue(3000)
        pay.using(replace=True).enqueue(3100)
        run_all()

        assert paid == [3100]

    def test_a_second_replace_supersedes_a_job_that_the_first_one_changed(self, deploy, paid):
        pay = deploy()
        approved(pay, 60).enqueue(3000)
        second = approved(pay).enqueue(3000)
        pay.using(replace=True).enqueue(DIES)
        run_jobs(raise_errors=False)
        pay.using(replace=True).enqueue(3100)
        run_all()

        assert paid == [3100]
        assert operations.redrive(second).conflicting == [second.id]

    @pytest.mark.parametrize("if_started", ["raise", "skip"])
    @pytest.mark.parametrize("follows", [False, True])
    def test_if_started_protects_only_the_started_holder(self, deploy, paid, if_started, follows):
        pay = deploy()
        first = pay.enqueue(FAILS)
        run_jobs(raise_errors=False)
        second = (pay.using(after=first) if follows else approved(pay, 60)).enqueue(3000)

        corrected = pay.using(replace=True, if_started=if_started).enqueue(3100)
        assert (corrected.id, corrected.outcome) == (second.id, "replaced")
        run_all()
        assert sorted(paid) == [FAILS, 3100]

    def test_a_job_does_not_take_the_place_of_one_that_it_waits_for(self, deploy, paid):
        pay = deploy()
        batch = enqueue_batch([pay.prepare(FAILS)])
        pay.using(after=noop.using(after=batch).enqueue()).enqueue(3000)
        run_jobs(raise_errors=False)

        assert pay.using(replace=True).enqueue(3100).outcome == "added"
        run_all()
        assert paid == [3100, 3100]


def through_sql(pay):
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT pgjobs_enqueue(%s, %s::jsonb, idempotency_key => 'employee=7')",
            [pay.name, '{"amount": 2}'],
        )


@pytest.mark.parametrize("deletion", sample(["purge", "partition"]))
@pytest.mark.parametrize("case", ["job", "batch", "same batch", "debounce"])
def test_the_outcome_of_a_deleted_successor_is_handed_over(declare, deploy, case, deletion):
    @declare
    def summary(context: JobContext) -> list:
        return [[parent.id, parent.status] for parent in context.parents]

    pay = deploy(debounce=1) if case == "debounce" else deploy()
    parent = enqueue_batch([pay.prepare(FAILS)]) if "batch" in case else pay.enqueue(FAILS)
    job = summary.using(after_ended=parent).enqueue()
    fallback = noop.using(after_failed=parent).enqueue()
    advance(1)
    with closing(InlineWorker(get_settings(), registry)) as worker:
        worker.maintain()
        failure = worker.execute(worker.claim())
        advance(5)
        if case == "debounce":
            worker.finish(failure)
        options = {"batch": parent} if case == "same batch" else {}
        new = pay.using(replace=case != "debounce", delay=0, **options).enqueue(3100)
        run_jobs()
        if deletion == "purge":
            assert operations.purge(new).purged
        else:
            keep_parents(connection, starts_at=None, ends_at=factories.server_now())
            keep_members(connection, starts_at=None, ends_at=factories.server_now())
            CompletedJob.objects.all().delete()
        prune_keys(connection, limit=10)
        if case != "debounce":
            worker.finish(failure)
    run_all()

    assert (job.result, fallback.status) == ([[new.id, "completed"]], "cancelled")
    prune_keys(connection, limit=10)
    assert not BatchOutcome.objects.filter(batch_id__lt=0).exists()


@pytest.mark.parametrize("way", ["schedule", "sql"])
def test_a_child_that_stands_in_for_another_job_is_not_cancelled_with_its_workflow(
    declare, deploy, way
):
    @declare
    def workflow(context: JobContext) -> int:
        return context.step("start", lambda: child.using(delay="1d").enqueue(*arguments).id)

    scheduled, pay = declare(name="report", unique_by=[], cron="@hourly")(report), deploy()
    child, arguments = (pay, [1]) if way == "sql" else (scheduled, [])
    job = workflow.enqueue()
    run_jobs()
    synchronize(registry)
    CronSchedule.objects.exclude(job_name="report").delete()
    through_sql(pay) if way == "sql" else fire()
    job.cancel(children=True)

    assert get_job(job.result).status == "scheduled"


class TestExpiredHolder:
    @pytest.mark.parametrize(
        ("options", "enqueue"),
        [
            ({}, lambda pay: pay.enqueue(2)),
            ({"unique_for": "1d"}, lambda pay: pay.enqueue(2)),
            ({}, lambda pay: enqueue_many([pay.prepare(2), noop.prepare(), pay.prepare(3)])),
            ({}, lambda pay: pay.using(replace=True, if_started="raise").enqueue(2)),
            ({}, through_sql),
        ],
        ids=["single", "unique_for", "bulk", "replace", "sql"],
    )
    def test_it_absorbs_no_enqueue(self, deploy, paid, options, enqueue):
        pay = deploy(**options)
        expired = pay.using(expires=timedelta(seconds=60)).enqueue(1)
        expired.send("approval")
        advance(61)
        enqueue(pay)
        run_jobs()

        assert paid == [2]
        assert get_job(expired.id).status == "cancelled"

    def test_a_redrive_restores_its_key(self, deploy):
        pay = approved(deploy())
        expired = pay.using(expires=timedelta(seconds=60)).enqueue(1)
        advance(61)
        assert pay.enqueue(2).created
        run_jobs()

        assert expired.redrive()
        assert pay.enqueue(3).id == expired.id

    def test_it_does_not_make_a_schedule_skip(self, declare):
        declare(name="report", unique_by=[], cron="@hourly")(report)
        synchronize(registry)
        CronSchedule.objects.exclude(job_name="report").delete()
        CronSchedule.objects.update(overlap="skip")
        operations.run_schedule(CronSchedule.objects.get().pk)
        ActiveJob.objects.update(expires_at=factories.server_now() - timedelta(hours=1))

        assert fire()


class TestFormerNames:
    def test_a_duplicate_is_found(self, deploy):
        old = deploy().enqueue(1)
        pay = deploy("old", "new")

        assert pay.enqueue(2).id == old.id
        found, other = enqueue_many([pay.prepare(2), pay.prepare(2, employee=8)])
        assert (found.id, other.created) == (old.id, True)

    def test_a_period_goes_on(self, deploy):
        old = deploy(unique_for="1d").enqueue(1)
        run_jobs()
        pay = deploy("old", "new", unique_for="1d")

        assert pay.enqueue(2).id == old.id
        advance("1d")
        assert pay.enqueue(2).created

    @pytest.mark.parametrize("options", [{}, {"debounce": 60}], ids=["replace", "debounce"])
    @pytest.mark.parametrize(("amount", "delay"), [(FAILS, 0), (DIES, 0), (1, 60)])
    def test_older_arguments_never_start_again(self, deploy, paid, options, amount, delay):
        old = deploy(**options).using(delay=delay).enqueue(amount)
        run_jobs(raise_errors=False)
        deploy("old", "new", **options).using(replace=not options).enqueue(2)
        run_all()

        assert paid == [2]
        assert not operations.redrive(old).redriven

    def test_a_redrive_brings_back_no_duplicate(self, deploy):
        old = deploy().enqueue(DIES)
        run_jobs(raise_errors=False)
        new = deploy("old", "new").enqueue(DIES)

        assert operations.redrive(old).conflicting == [old.id]
        run_jobs(raise_errors=False)
        assert operations.redrive([old, new]).conflicting == [new.id]

    def test_a_move_makes_no_duplicate(self, deploy):
        old, other = deploy().enqueue(1), deploy("other").enqueue(2)
        pay = deploy("old", "new")

        assert not operations.move(other, job=pay.name).moved
        assert operations.move(old, job=pay.name).moved

    def test_a_schedule_skips_a_duplicate(self, declare):
        old = factories.pending_job(job_name="old", idempotency_key="*")
        declare(name="new", former_names="old", unique_by=[], cron="@hourly")(report)
        synchronize(registry)
        CronSchedule.objects.exclude(job_name="new").delete()

        assert not fire()
        operations.cancel(old)
        assert fire()
