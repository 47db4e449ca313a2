"""``former_names``: jobs that were stored before a rename."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import Breaker, Limit, enqueue, job, operations, schedule
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import DuplicateJobName, InvalidHandler, OperationError
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations.actions.schedules import run_schedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.finish.outcome_counter import OutcomeCounter
from tests import factories
from tests.worker.counts import claimed, counts, ending


def echo(value=None):
    return value


def fail(value=None):
    raise ValueError(value)


@pytest.fixture
def deploy(declare, settings):
    """Return a function that forgets what the test has declared, as a new release would."""
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    definitions = dict(registry._definitions)

    def deploy():
        registry._definitions, registry._schedules = dict(definitions), {}

    deploy()
    return deploy


@pytest.fixture
def rename(deploy):
    """Return a function that enqueues a job as "old", and then declares it as "new"."""

    def rename(function=echo, **options):
        waiting = job(name="old", **options)(function).enqueue(7)
        deploy()
        return waiting, job(name="new", former_names=["old"], **options)(function)

    return rename


@pytest.mark.django_db
class TestStoredJobs:
    def test_they_run_with_their_encrypted_arguments(self, rename):
        rename(encrypt=True)

        assert [(run.name, run.result) for run in run_jobs()] == [("old", 7)]

    def test_a_redrive_keeps_the_name_and_new_jobs_get_the_new_one(self, rename):
        waiting, _ = rename(encrypt=True)
        operations.cancel(waiting.id)

        operations.redrive(waiting.id)
        operations.clone(waiting.id)
        enqueue("old", {"value": 8})

        runs = sorted((run.name, run.result) for run in run_jobs())
        assert runs == [("new", 7), ("new", 8), ("old", 7)]

    def test_they_share_limits_with_new_jobs(self, rename):
        _, new = rename(limits=Limit("renamed", per_hour=1))
        new.enqueue(8)

        assert len(run_jobs()) == 1

    @pytest.mark.parametrize("by", [(), "value"])
    def test_an_open_breaker_blocks_them(self, rename, by):
        _, new = rename(
            fail, queue="later", max_attempts=1, breaker=Breaker("renamed", by=by, minimum=1)
        )
        operations.pause("later")
        new.using(queue="default").enqueue(7)
        run_jobs(raise_errors=False)

        operations.resume("later")

        assert run_jobs(raise_errors=False) == []

    def test_their_hook_runs(self, deploy):
        job(name="old", max_attempts=1)(fail).enqueue(7)
        deploy()
        job(name="new", former_names="old", on_failure=job(name="hook")(echo))(fail)

        assert [run.name for run in run_jobs(raise_errors=False)] == ["old", "hook"]

    def test_a_renamed_hook_reads_the_encrypted_arguments(self, deploy):
        hook = job(name="old hook", queue="hooks")(echo)
        job(name="charge", max_attempts=1, encrypt=True, on_failure=hook)(fail).enqueue(7)
        operations.pause("hooks")
        run_jobs(raise_errors=False)
        deploy()
        hook = job(name="new hook", former_names=["old hook"])(echo)
        job(name="charge", on_failure=hook)(fail)
        operations.resume("hooks")

        assert [(run.name, run.result) for run in run_jobs()] == [("old hook", 7)]

    def test_unique_keys_are_kept(self, rename):
        _, new = rename(unique_by="value")

        assert not new.enqueue(7).created


def test_the_holder_of_a_key_under_the_current_name_is_preferred(db, rename):
    _, new = rename(unique_by="value")
    current = factories.pending_job(job_name="new", idempotency_key="value=7")

    assert new.enqueue(7).id == current.id


def test_a_schedule_is_not_run_while_a_former_name_holds_the_key(db, rename):
    waiting, new = rename(unique_by="value")
    row = factories.CronScheduleFactory(job_name=new.name, payload={"value": 7})

    with pytest.raises(OperationError, match=str(waiting.id)):
        run_schedule(None, row.id)


def test_all_names_share_a_breaker_and_a_retry_budget(connection, deploy):
    job(name="new", former_names=["old"], breaker="bank", retry_budget=0.5)(echo)
    outcome_counter = OutcomeCounter(registry, "worker-a")

    outcome_counter.note([(claimed("old"), ending()), (claimed("new"), ending())])
    outcome_counter.exchange_if_due(connection)

    assert counts(connection) == [("breaker bank", 0, 2), ("job new", 0, 2)]


@pytest.mark.django_db
class TestSchedules:
    def test_one_that_is_named_after_its_job_keeps_its_row(self, deploy):
        schedule(job(name="old", encrypt=True)(echo), cron="@daily", arguments={"value": 7})
        synchronize(registry)
        before = CronSchedule.objects.get()
        operations.pause_schedule(before.pk)
        deploy()
        new = job(name="new", former_names=["old"], encrypt=True)(echo)
        schedule(new, cron="@daily", arguments={"value": 7})

        synchronize(registry)

        row = CronSchedule.objects.get(pk=before.pk, active_since=before.active_since)
        assert (row.name, row.job_name, row.enabled, row.removed_at) == ("new", "new", False, None)
        operations.run_schedule(row.pk)
        assert [(run.name, run.result) for run in run_jobs()] == [("new", 7)]
        assert not synchronize(registry)

    @pytest.mark.parametrize("owner", ["project", ""], ids=["still declared", "from the admin"])
    def test_a_schedule_that_still_uses_the_former_name_is_not_taken(self, deploy, owner):
        job(name="old", cron="@daily")(echo)
        synchronize(registry)
        CronSchedule.objects.update(owner=owner)
        deploy()
        new = job(name="new", former_names=["old"], cron="@daily", jitter=timedelta(1))(echo)
        if owner:
            schedule(new, name="old", cron="@daily")

        assert synchronize(registry).created == ["new"]
        assert CronSchedule.objects.filter(removed_at=None).count() == 2

    def test_a_schedule_that_a_user_created_is_not_renamed(self, deploy):
        operations.put_schedule(job(name="old")(echo), name="old", cron="@daily")
        deploy()
        new = job(name="new", former_names=["old"], cron="@daily")(echo)
        # With this, the synchronization also reads the user's row.
        schedule(new, name="old", tenant=5, cron="@daily")

        assert synchronize(registry).created == ["new", "old"]
        assert CronSchedule.objects.filter(name="old").count() == 2


@pytest.mark.parametrize("names", [7, [7], [""], ["x" * 256], ["new"], ["old", "old"]])
def test_invalid_former_names_are_rejected(deploy, names):
    with pytest.raises(InvalidHandler, match="former_names"):
        job(name="new", former_names=names)(echo)


@pytest.mark.parametrize("options", [{"name": "old"}, {"name": "x", "former_names": ["old"]}])
def test_a_name_belongs_to_one_job(deploy, options):
    new = job(name="new", former_names=["old"])(echo)

    with pytest.raises(DuplicateJobName, match="'old'"):
        job(**options)(fail)

    assert [one for one in registry if one.function in {echo, fail}] == [new.definition]
    assert "x" not in registry
