"""A new key or cost also holds for the rows in which its argument is still encrypted."""

from __future__ import annotations

import pytest

from django_pgjobs import Breaker, Limit, operations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import Registry, registry
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from tests.maintenance.schedules import DEFAULTS, HOUR


@pytest.fixture(params=[True, False], ids=["encrypted", "plain"])
def deploy(request, declare, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": request.param}

    def bill(insurer, tokens=1):
        if not tokens:
            raise ConnectionError
        return insurer

    return lambda **options: declare(name="bill", **options)(bill)


def enqueue_backlog(job):
    for insurer in "aaabbb":
        job.using(tenant=7).enqueue(insurer, 500)


@pytest.mark.parametrize(
    ("limit", "started"),
    [({"per_hour": 2, "by": "insurer"}, "aabb"), ({"per_hour": 1000, "cost": "tokens"}, "aa")],
)
def test_a_limit_holds(db, deploy, limit, started):
    enqueue_backlog(deploy())
    deploy(limits=[Limit("claims", **limit)])

    assert sorted(run.result for run in run_jobs()) == list(started)


def test_the_open_breaker_of_a_key_holds(db, deploy):
    old = deploy()
    new = deploy(breaker=Breaker("claims", by="insurer", minimum=2))
    for _ in range(2):
        new.enqueue("a", tokens=0)
    run_jobs(raise_errors=False)
    enqueue_backlog(old)

    assert [run.result for run in run_jobs()] == list("bbb")


def test_a_job_without_its_key_waits_and_stops_no_other(db, deploy, settings):
    old = deploy(encrypt=True).enqueue("a")
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    deploy(limits=[Limit("claims", per_hour=2, by="insurer")]).enqueue("b")

    run_jobs(raise_errors=False)

    assert ActiveJob.objects.get().pk == old.id


@pytest.mark.parametrize("fired_by", ["operator", "scheduler", "scheduler without the code"])
def test_a_schedules_job_has_the_keys_of_an_enqueued_one(connection, deploy, fired_by):
    row = operations.put_schedule(
        deploy(), name="hourly", cron="@hourly", tenant=7, arguments={"insurer": "a"}
    )
    bill = deploy(unique_by="insurer", group_by="insurer")
    run_jobs()

    if fired_by == "operator":
        operations.run_schedule(row.pk)
    else:
        known = registry if fired_by == "scheduler" else Registry()
        scheduler = Scheduler(registry=known, defaults=DEFAULTS)
        scheduler.run_once(connection, batch_size=10, now=row.active_since + HOUR)

    assert not bill.using(tenant=7).enqueue("a").created
    assert ActiveJob.objects.get().group_key == bill.prepare("a").row.group_key
