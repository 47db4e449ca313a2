"""A task that an operator removes ends its result, its chain and its chord."""

from __future__ import annotations

from io import StringIO
from pathlib import PurePath

import pytest
from celery import chord
from celery.exceptions import ChordError
from django.core.management import call_command

from django_pgjobs import operations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.celery import CeleryChord
from django_pgjobs.operations.actions.forecasts import CHORD_LOST, forecast_redrive
from django_pgjobs.testing import run_jobs
from tests.celery.transport.personal_data import EMAIL, tables_with, waiting, wire
from tests.celery.transport.roles import acting_as
from tests.celery.transport.workers import error_of, events, start
from tests.fixtures.workers import wait_until
from tests.shards import conftest as sharding

from . import tasks

__all__ = ["events", "start", "wire"]

addresses, shards = sharding.addresses, sharding.shards


def purge_all(*options):
    call_command("pgjobs_purge", *(options or ["--all"]), "--no-input", stdout=StringIO())


ROUTES = {
    "purge": operations.purge,
    "purge everything twice": lambda job: (purge_all(), purge_all()),
    "cancel, then purge": lambda job: (operations.cancel(job), operations.purge(job)),
    "cancel, then purge the rest": lambda job: (operations.cancel(job), purge_all()),
    "erase": lambda job: operations.erase(operations.Person(text=EMAIL)),
    "erase, then purge": lambda job: (ROUTES["erase"](job), operations.purge(job)),
}


def open_chord(member):
    """Return the result of a chord that waits only for a member, and that member's job."""
    body = tasks.keep.s().on_error(tasks.on_error.s())
    result = chord([tasks.add.s(1, 2), member], body, app=tasks.app).delay()
    run_jobs()
    return result, ActiveJob.objects.get().pk


def assert_fails(result):
    run_jobs()
    assert result.state == "FAILURE"
    assert tasks.events == [("add", 1, 2), ("errback", "ChordError")]


@pytest.mark.parametrize("route", ROUTES)
def test_a_chord_fails_by_any_route(db, route):
    result, job = open_chord(waiting() | tasks.keep.s())

    with acting_as("admin"):
        ROUTES[route](job)

    assert_fails(result)


@pytest.mark.parametrize("route", ["purge", "erase"])
@pytest.mark.parametrize("wire", ["pickle gzip", "json bzip2", "packed"], indirect=True)
def test_and_in_any_format(db, wire, route):
    result, job = open_chord(waiting().set(**wire))

    ROUTES[route](job)

    assert tables_with(EMAIL) == []
    assert_fails(result)


@pytest.mark.parametrize("route", ["purge", "cancel, then purge the rest", "erase"])
def test_and_for_a_task_that_no_worker_has(db, app, route):
    result, job = open_chord(app.signature("shop.removed", [EMAIL], countdown=600))

    ROUTES[route](job)

    assert_fails(result)


def test_errbacks_run_once_with_their_arguments_which_stay_encrypted(db, settings):
    settings.PGJOBS = {**settings.PGJOBS, "ENCRYPT": True, "ENCRYPTION_KEYS": [new_key()]}
    run_jobs()
    result = waiting().on_error(tasks.keep.si(EMAIL)).delay()

    ROUTES["cancel, then purge"](ActiveJob.objects.get().pk)
    run_jobs()

    assert (result.state, tasks.events) == ("REVOKED", [((EMAIL,), {})])
    assert tables_with(EMAIL) == []


def test_an_errback_with_a_pickled_object_is_skipped(db):
    result = waiting().on_error(tasks.keep.si(PurePath("a"))).apply_async(serializer="pickle")

    purge_all()
    run_jobs()

    assert (result.state, tasks.events) == ("REVOKED", [])


def test_a_running_or_finished_task_gets_no_hook(db, monkeypatch):
    monkeypatch.setattr(tasks.fail, "run", lambda: 1 / len(operations.purge(job).purged))
    tasks.fail.delay()
    job = ActiveJob.objects.get().pk

    (run,) = run_jobs(raise_errors=False)

    assert isinstance(run.error, ZeroDivisionError)
    assert operations.purge(job).purged == [job]
    assert not ActiveJob.objects.exists()


def test_a_task_is_skipped_while_its_hook_runs(db, monkeypatch):
    _, job = open_chord(waiting())
    purges = []
    monkeypatch.setattr(tasks.on_error, "run", lambda *_: purges.append(operations.purge(job)))
    operations.cancel(job)

    run_jobs()

    assert [one.skipped for one in purges] == [[job]]


def test_a_redrive_of_a_cancelled_member_warns_if_its_chord_is_gone(db):
    chord([waiting(), waiting() | tasks.keep.s()], tasks.keep.s(), app=tasks.app).delay()
    jobs = operations.cancel(ActiveJob.objects.all()).cancelled
    assert dict(forecast_redrive([jobs])[1]) == {}

    CeleryChord.objects.update(size=None)

    assert dict(forecast_redrive([jobs])[1]) == dict.fromkeys(jobs, CHORD_LOST)


def test_a_cancelled_task_cannot_be_cloned_or_enqueued_by_name(db):
    waiting().delay()
    (job,) = operations.cancel(ActiveJob.objects.get()).cancelled

    for send, task in ((operations.clone, job), (operations.enqueue, tasks.keep.name)):
        with pytest.raises(OperationError, match="is a Celery task"):
            send(task)


def test_the_hook_belongs_to_the_tenant_of_its_task(db):
    waiting().delay()
    ActiveJob.objects.update(tenant_id=7)

    purge_all()

    assert ActiveJob.objects.get().tenant_id == 7


def test_hooks_can_be_purged_by_their_queue(db):
    waiting().delay()
    purge_all()

    purge_all("--queue", "pgjobs.celery")

    assert not ActiveJob.objects.exists()


@pytest.mark.exhaustive
def test_celery_worker_settles_what_was_purged_before_it_started(app, start, events):
    body = tasks.total.s().on_error(tasks.on_error.s())
    result = chord([tasks.add.s(1, 2), tasks.add.s(3, 4)], body, app=app).delay()
    purge_all()

    start("--concurrency=1")

    assert isinstance(error_of(result), ChordError)
    wait_until(lambda: not ActiveJob.objects.exists(), "the hooks end")
    assert (len(events("errback")), events("add")) == (1, [])


def test_a_worker_settles_a_cancelled_task_that_it_no_longer_has(db, app, monkeypatch):
    result, job = open_chord(tasks.report.s().set(countdown=600))
    operations.cancel(job)
    monkeypatch.delitem(app.tasks, "shop.report")

    assert_fails(result)


@pytest.mark.slow
@pytest.mark.usefixtures("shards")
def test_both_actions_reach_a_task_on_another_shard_than_its_result():
    done = tasks.add.apply_async(["Mal", "colm"], queue="events")
    purged = waiting().apply_async(queue="events")
    (run,) = run_jobs()

    assert operations.erase(operations.Person(text="Malcolm")).jobs == 1
    purge_all()
    run_jobs()

    assert (done.state, purged.state) == ("PENDING", "REVOKED")
    assert CompletedJob.objects.using("eu").get(pk=run.id).meta is None
