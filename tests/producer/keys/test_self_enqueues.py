"""A handler that saves its row doesn't run again because of a hook that enqueues it."""

from __future__ import annotations

from contextvars import Context
from datetime import timedelta
from functools import partial

import pytest
from django.contrib.auth.models import Group
from django.db import transaction
from django.db.models import Manager
from django.db.models.signals import post_save
from django.utils import timezone

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.exceptions import JobAlreadyStarted
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("tables")]

KEYS = {
    "debounce": ({"unique_by": "pk", "debounce": 5}, {}),
    "replace": ({"unique_by": "pk"}, {"replace": True, "delay": 5}),
    "explicit key": ({}, {"replace": True, "unique_key": "one"}),
    "unique": ({"unique_by": "pk"}, {}),
}


@pytest.fixture
def on_save():
    """Return a function that sets the receiver of a group's saves."""

    def connect(function):
        def receiver(instance, **kwargs):
            function(instance.pk)

        post_save.connect(receiver, Group, weak=False, dispatch_uid=__name__)

    yield connect
    post_save.disconnect(sender=Group, dispatch_uid=__name__)


def run_due():
    advance("1 min")
    return run_jobs(max_jobs=3)


def waiting():
    return [row.payload for row in ActiveJob.objects.order_by("id")]


@pytest.mark.parametrize("key", KEYS)
@pytest.mark.parametrize("atomic", [False, True])
@pytest.mark.parametrize("is_deferred", [False, True])
def test_one_edit_is_one_run(declare, on_save, key, atomic, is_deferred):
    declared, options = KEYS[key]

    @declare(atomic=atomic, **declared)
    def index(pk: int) -> None:
        with transaction.atomic():
            Group.objects.get(pk=pk).save()

    def enqueue(pk):
        call = partial(index.using(**options).enqueue, pk)
        return transaction.on_commit(call) if is_deferred else call()

    on_save(enqueue)
    Group.objects.create(name="edited")

    assert (len(run_due()), waiting()) == (1, [])


def test_an_edit_by_someone_else_gets_one_more_run(declare, on_save, caplog):
    @declare(unique_by="pk", debounce=5)
    def index(pk: int) -> None:
        group = Group.objects.get(pk=pk)
        if group.name == "first":
            Context().run(Group(pk=pk, name="second").save)
        Group.objects.get(pk=pk).save()

    on_save(index.enqueue)
    Group.objects.create(name="first")

    assert [len(run_due()) for _ in range(3)] == [1, 1, 0]
    assert "its own unique key" in caplog.text


@pytest.mark.parametrize("write", [enqueue_many, enqueue_batch])
def test_other_keys_are_still_enqueued(declare, on_save, write):
    @declare(unique_by="pk", debounce=5)
    def index(pk: int) -> None:
        Group.objects.create(name="saved")

    index.enqueue(2)
    on_save(lambda _: write([index.prepare(pk) for pk in (1, 2, 3)]))
    run_due()

    assert waiting() == [{"pk": 1}, {"pk": 3}]


def test_a_chunk_does_not_repeat_any_of_its_jobs(declare, on_save):
    @declare(unique_by="pk", debounce=5, chunk=5)
    def index(jobs) -> None:
        for group in Group.objects.all():
            group.save()

    on_save(lambda pk: index.enqueue(pk=pk))
    for name in "ab":
        Group.objects.create(name=name)

    assert (len(run_due()), waiting()) == (2, [])


def test_an_overridden_asave_does_not_repeat_an_async_job(declare, monkeypatch):
    @declare(unique_by=[], debounce=5)
    async def index() -> None:
        await Group().asave()

    async def asave(self):
        await index.aenqueue()

    monkeypatch.setattr(Group, "asave", asave)
    index.enqueue()

    assert (len(run_due()), waiting()) == (1, [])


@pytest.mark.parametrize("way", ["directly", "at a time"])
def test_a_job_can_still_ask_for_another_run(declare, on_save, way):
    @declare(unique_by=[])
    def remind() -> None:
        if way == "directly":
            remind.using(replace=True, delay=5).enqueue()
        else:
            Group.objects.create(name="saved")

    on_save(lambda _: remind.using(replace=True, at=timezone.now() + timedelta(days=1)).enqueue())
    remind.enqueue()

    assert (len(run_jobs()), waiting()) == (1, [{}])


def test_a_handler_can_still_defer_its_own_job(declare):
    @declare(unique_by=[], atomic=True)
    def poll() -> None:
        transaction.on_commit(poll.using(delay=5).enqueue)

    poll.enqueue()

    assert (len(run_jobs()), waiting()) == (1, [{}])


def test_a_hook_that_asks_for_an_error_gets_it(declare, on_save):
    @declare(unique_by=[])
    def index() -> None:
        Group.objects.create(name="edited")

    on_save(lambda pk: index.using(replace=True, if_started="raise").enqueue())
    index.enqueue()

    with pytest.raises(JobAlreadyStarted):
        run_jobs()


def test_a_hook_can_enqueue_a_run_that_waits_for_another_job(declare, on_save):
    @declare(unique_by=[], atomic=True)
    def index() -> None:
        Group.objects.create(name="edited")

    request = index.using(unique_key="k")
    approval = noop.using(delay="1 day").enqueue()
    on_save(lambda pk: transaction.on_commit(request.using(after=approval).enqueue))
    request.enqueue()
    run_jobs()

    assert ActiveJob.objects.get(job_name=index.name).status == "blocked"


def test_a_hook_gets_the_running_job_unless_it_corrects_or_joins_a_batch(declare):
    class Groups(Manager):
        def create(self):
            request = index.using(replace=True, delay="1d")
            past = index.using(replace=True, at="2020-01-01T00:00Z")
            jobs = enqueue_many([other, past.prepare(), other])
            jobs.append(request.using(batch=batch).enqueue())
            jobs.append(request.using(if_missing="skip").enqueue())
            return [job.outcome for job in jobs]

    @declare(unique_by=[], former_names="tests.scan")
    def index() -> list:
        return Groups().create()

    job = index.using(at="2020-01-01T00:00Z").enqueue()
    ActiveJob.objects.update(job_name="tests.scan")
    other = noop.using(delay="1d").prepare()
    batch = enqueue_batch([other])
    run_jobs(max_jobs=1)

    assert job.result == ["created", "found", "created", "added", "replaced"]
