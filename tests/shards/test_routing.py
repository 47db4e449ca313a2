"""Jobs go to their shard, in the caller's transaction there, and are found by their ids."""

from __future__ import annotations

import re

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.db import connections, transaction

from django_pgjobs import enqueue_batch, enqueue_many, get_job, operations
from django_pgjobs.checks import check_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import EnqueueError, JobNotFound, OperationError, ShardUnavailable
from django_pgjobs.models import ActiveJob, AuditEntry, CronSchedule
from django_pgjobs.monitoring.database.schema import explain_unusable
from django_pgjobs.operations import delete_schedule
from django_pgjobs.operations.actions.schedules import pause_schedule, put_schedule
from django_pgjobs.operations.filters import UnfinishedFilter
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.shards import ask_each, on_shard, shard_for, shard_of
from django_pgjobs.testing import (
    advance,
    assert_enqueued,
    assert_not_enqueued,
    enqueued,
    make_job,
    run_jobs,
)
from tests import factories
from tests.app.jobs import noop
from tests.fixtures.database import database

from .conftest import ABROAD, AT_HOME, alias_for, down, layout
from .jobs import call_home, gather, hand_on, resume, where

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("shards")]

abroad = where.using(tenant=ABROAD)


def by_directory(tenant):
    return {20: "eu", 21: "mars"}.get(tenant)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "alias", "number"),
    [
        ({}, "home", 0),
        ({"tenant": AT_HOME}, "home", 0),
        ({"tenant": ABROAD}, "eu", 3),
        ({"tenant": 20}, "eu", 3),
        ({"tenant": AT_HOME, "queue": "events"}, "eu", 3),
    ],
)
def test_a_job_runs_on_the_shard_of_its_queue_or_tenant(settings, options, alias, number):
    settings.PGJOBS = layout(ABROAD, SHARD_OF_TENANT=f"{__name__}.by_directory")

    job = where.using(**options).enqueue()
    run_jobs()

    assert (shard_for(**options), shard_of(job.id), get_job(job.id).result) == (alias,) * 3
    assert job.id % 100 == number


def test_a_routing_function_that_returns_an_unknown_shard_raises(settings):
    settings.PGJOBS = layout(SHARD_OF_TENANT=f"{__name__}.by_directory")

    with pytest.raises(ImproperlyConfigured, match=r"'mars'.* 21|21.*'mars'"):
        where.using(tenant=21).enqueue()


WAYS = {
    "one": abroad.enqueue,
    "many": lambda: enqueue_many([abroad.prepare()]),
    "batch": lambda: enqueue_batch([abroad.prepare()]),
}


@pytest.mark.parametrize("way", WAYS)
def test_a_job_is_rolled_back_with_the_transaction_of_its_shard(way):
    with transaction.atomic(using="eu"):
        WAYS[way]()
        assert len(enqueued(where)) == 1
        transaction.set_rollback(True, using="eu")

    assert_not_enqueued()


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("other", ["home", "default"])
def test_an_enqueue_is_rejected_during_a_transaction_on_another_shard(way, other):
    with transaction.atomic(using=other):
        with pytest.raises(EnqueueError, match=f"'eu'.*'{other}'"):
            WAYS[way]()

        assert_not_enqueued()


def test_a_transaction_without_atomic_counts_too():
    transaction.set_autocommit(False, using="home")

    with pytest.raises(EnqueueError, match=r"transaction.*'home'"):
        abroad.enqueue()


def test_an_empty_batch_is_on_the_shard_of_the_transaction():
    with transaction.atomic(), transaction.atomic(using="eu"):
        abroad.using(after=enqueue_batch([])).enqueue()

    assert [run.result for run in run_jobs()] == ["eu"]


def test_an_atomic_job_has_its_transaction_on_its_shard():
    hand_on.using(tenant=ABROAD).enqueue(tenant=ABROAD)

    run_jobs(crash_after="handler")

    assert_not_enqueued(where)
    assert [run.name for run in run_jobs()] == [hand_on.name, where.name]


def test_the_error_names_the_shard_whose_commit_to_wait_for():
    with transaction.atomic(using="eu"), pytest.raises(EnqueueError, match=r"on_commit.*'eu'"):
        transaction.on_commit(where.enqueue, using="home")


def test_a_failed_assertion_names_the_shard_whose_commit_is_pending():
    with transaction.atomic(using="eu"):
        transaction.on_commit(where.enqueue, using="eu")

        with pytest.raises(AssertionError, match=r"captureOnCommitCallbacks\(using='eu'"):
            assert_enqueued(where)


def test_a_bulk_insert_is_split_by_shard_and_returned_in_order():
    jobs = enqueue_many(one.prepare() for one in (abroad, where, abroad, where))

    assert [shard_of(job.id) for job in jobs] == ["eu", "home", "eu", "home"]


def test_a_bulk_insert_that_one_shard_rejects_is_written_to_none():
    parent = abroad.enqueue()

    with pytest.raises(EnqueueError, match="shard"):
        enqueue_many([abroad.prepare(), where.using(after=parent).prepare()])

    assert len(enqueued(where)) == 1


def test_a_batch_cannot_span_shards():
    with pytest.raises(EnqueueError, match=r"eu.*home"):
        enqueue_batch([abroad.prepare()], on_success=gather.using(tenant=AT_HOME).prepare())


@pytest.mark.slow
def test_handlers_find_their_parents_and_cursors():
    batch = enqueue_batch([abroad.prepare()], always=gather.using(tenant=ABROAD).prepare())
    assert run_jobs()[-1].result == ["eu"]
    assert batch.progress().completed == 1

    resume.using(tenant=ABROAD).enqueue()
    run_jobs(raise_errors=False)
    advance("1h")

    assert run_jobs()[0].result == "from eu to eu"


def test_a_test_runs_what_the_last_shard_enqueues_on_the_first():
    call_home.using(tenant=ABROAD).enqueue()

    assert [run.result for run in run_jobs()] == [None, "home"]


def test_a_schedule_is_on_the_shard_of_its_jobs():
    rows = [
        put_schedule(None, where, name="x", cron="@hourly", tenant=one)
        for one in (AT_HOME, ABROAD)
    ]

    advance("1h", schedules=["x"])
    pause_schedule(None, rows[1].pk)

    assert [run.result for run in run_jobs()] == ["home", "eu"]
    assert [CronSchedule.objects.using(one).get().enabled for one in ("home", "eu")] == [
        True,
        False,
    ]


def test_a_schedule_is_deleted_on_the_shard_that_has_it():
    put_schedule(None, where, name="x", cron="@hourly", queue="events")

    with on_shard("home"):
        assert delete_schedule("x")

    assert ask_each(CronSchedule.objects.count) == {"home": 0, "eu": 0}


def test_the_schedule_of_a_moving_tenant_is_not_deleted():
    put_schedule(None, where, name="x", cron="@hourly", tenant=ABROAD)
    with connections["eu"].cursor() as cursor:
        cursor.execute(
            "INSERT INTO tenant_holds (tenant_id, had_config) VALUES (%s, false)", [ABROAD]
        )

    with pytest.raises(OperationError, match="moving"):
        delete_schedule("x", tenant=ABROAD)


def test_a_queue_on_another_shard_does_not_duplicate_a_schedule():
    put_schedule(None, where, name="x", cron="@hourly")

    with pytest.raises(OperationError, match=r"'home'.*'eu'"):
        put_schedule(None, where, name="x", cron="@hourly", queue="events")

    assert ask_each(CronSchedule.objects.count) == {"home": 1, "eu": 0}


def test_a_declared_schedule_is_on_one_shard_only(declare):
    @declare(name="tests.flush", queue="events", cron="@hourly")
    def flush():
        pass

    synchronize(registry)

    assert ask_each(lambda: CronSchedule.objects.filter(name="tests.flush").count()) == {
        "home": 0,
        "eu": 1,
    }


def test_a_job_on_a_shard_that_is_down_is_not_reported_as_missing():
    here, there = where.enqueue(), abroad.enqueue()

    with down("home"):
        assert get_job(there.id).status == "pending"
        with pytest.raises(ShardUnavailable, match="'home'"):
            get_job(here.id)
    with pytest.raises(JobNotFound):
        get_job(here.id + 100)


@pytest.mark.slow
def test_migrate_turns_a_database_with_jobs_into_a_shard(settings, conninfo, capsys):
    with database(conninfo, "old", empty=True) as address, alias_for("old", address):
        settings.PGJOBS = {"DATABASE": "old"}
        call_command("migrate", "django_pgjobs", database="old", verbosity=0)
        before = [where.enqueue().id for _ in range(3)]
        settings.PGJOBS = layout(DATABASE="old")
        assert "manage.py migrate --database old" in explain_unusable("old")

        for _ in range(2):
            call_command("migrate", "django_pgjobs", database="old")
            where.enqueue()

        output = capsys.readouterr().out
        (notice,) = [line for line in output.splitlines() if "BigIntegerField" in line]
        assert str(10**12) in notice
        assert explain_unusable("old") is None
        assert sorted(ActiveJob.objects.values_list("pk", flat=True)) == [
            *before,
            10**12,
            10**12 + 100,
        ]
        assert shard_of(before[-1]) == "old"


def test_a_shard_with_another_number_is_not_used(settings):
    settings.PGJOBS = layout(SHARDS={"eu": {"NUMBER": 4}})

    assert re.search(r"\b3\b.*\b4\b", explain_unusable("eu"))


@pytest.mark.parametrize(
    ("given", "message"),
    [
        (["eu"], "must be a dict such as"),
        ({"eu": 3}, "must be a dict with a 'NUMBER'"),
        ({"eu": {}}, "from 1 to 99"),
        ({"eu": {"NUMBER": 100}}, "from 1 to 99"),
        ({"home": {"NUMBER": 1}}, "must be 0 for"),
        ({"eu": {"NUMBER": 1, "QUEUE": []}}, "'QUEUES'"),
        ({"eu": {"NUMBER": 1, "QUEUES": [7]}}, "must be a list of str"),
        ({"eu": {"NUMBER": 1}, "default": {"NUMBER": 1}}, "both have 1 in NUMBER"),
        ({"eu": {"NUMBER": 1, "TENANTS": [5]}, "home": {"TENANTS": [5]}}, "both have 5"),
        ({"mars": {"NUMBER": 1}}, "not in DATABASES"),
    ],
)
def test_wrong_settings_are_explained(settings, given, message):
    settings.PGJOBS = layout(SHARDS=given)

    (problem,) = check_settings()

    assert message in problem.msg


def test_shards_need_the_router(settings):
    assert check_settings() == []

    settings.DATABASE_ROUTERS = []

    assert {problem.id for problem in check_settings()} == {"pgjobs.E012"}


def test_an_operation_combines_the_results_of_all_shards():
    jobs = [noop.using(tenant=tenant).enqueue().id for tenant in (AT_HOME, ABROAD)]
    with on_shard("eu"):
        operations.pause("mail")

    assert operations.resume("mail")
    assert sorted(operations.cancel(jobs).cancelled) == sorted(jobs)


def test_an_operation_succeeds_if_only_one_shard_knows_its_subject():
    worker = factories.JobWorkerFactory.build()
    worker.save(using="eu")

    assert operations.drain_worker(worker.pk)
    assert operations.resume_worker(worker.pk)


def test_a_job_is_not_moved_to_a_queue_of_another_shard():
    here, there = where.enqueue().id, abroad.enqueue().id

    done = operations.move([here, there], queue="events")

    assert (done.moved, list(dict(done.refused))) == ([there], [here])


def test_a_filter_reaches_the_other_shards_while_one_is_down():
    job, wanted = abroad.enqueue(), UnfinishedFilter(all=True)
    where.enqueue()
    assert operations.count_matching(wanted) == operations.preview_bulk_action(wanted).count == 2

    with down("home"), pytest.raises(ShardUnavailable, match="'home'"):
        operations.cancel_matching(wanted)

    assert job.status == "cancelled"


def test_operations_on_a_job_run_and_are_logged_on_its_shard():
    job = operations.enqueue(where, tenant=ABROAD)

    operations.prioritize(job, 5)
    operations.reschedule(job)
    operations.send_message(job, "decision")
    operations.clone(job)
    operations.purge(job)
    operations.force_stop(make_job(abroad, "running"))

    assert ask_each(AuditEntry.objects.count) == {"home": 0, "eu": 7}


def test_operations_on_shared_settings_run_on_all_shards(declare):
    @declare(name="bank", concurrency=1, breaker="bank")
    def transfer(): ...

    operations.set_target("bank", 60)
    operations.change_limit("bank", concurrency=2)
    operations.pause_job("bank")
    operations.resume_job("bank")
    operations.open_breaker("bank")
    operations.probe_breaker("bank")
    operations.close_breaker("bank")
    operations.mute_error("3f9c0b7d1e2a4c58")
    operations.unmute_error("3f9c0b7d1e2a4c58")
    operations.erase(operations.Person(text="jane"))

    assert ask_each(AuditEntry.objects.count) == {"home": 10, "eu": 10}
