"""A unique job can enqueue its own next run."""

from __future__ import annotations

from functools import partial

import pytest
from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.db.models import Model, QuerySet
from django.db.models.signals import post_save

from django_pgjobs import JobContext, enqueue_many, get_job
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop
from tests.producer.races import from_outside

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("tables")]


def test_a_crawler_runs_each_page_once(declare):
    pages = []

    @declare(unique_by=[])
    def crawl(page: int = 1) -> None:
        pages.append(page)
        if page < 4:
            enqueue_many([crawl.prepare(page + 1)] * 2)
            crawl.enqueue(page + 1)

    crawl.enqueue()
    run_jobs()

    assert pages == [1, 2, 3, 4]


def test_a_job_keeps_its_retries_and_its_next_run_holds_the_key(declare):
    ids = []

    @declare(unique_by=[], backoff=60)
    def poll(context: JobContext) -> None:
        with transaction.atomic():
            ids.append(poll.using(delay="1d").enqueue().id)
            # As after a crash at the commit.
            connection.run_on_commit.clear()
        if context.attempt == 1:
            raise ConnectionError

    first = poll.enqueue()
    run_jobs(raise_errors=False)
    advance("1h")
    run_jobs()

    assert first.status == "completed"
    with connection.cursor() as cursor:
        cursor.execute("SELECT pgjobs_enqueue(%s, idempotency_key => '*')", [poll.name])
        assert [*ids, poll.enqueue().id, *cursor.fetchone()] == [ActiveJob.objects.get().pk] * 4


@pytest.mark.parametrize("options", [{}, {"delay": 0}, {"at": "2020-01-01T00:00Z"}])
def test_the_same_work_at_once_is_a_duplicate(declare, options):
    @declare(unique_by=[])
    def sync(page: int = 1) -> None:
        sync.using(**options).enqueue(1)

    sync.enqueue()

    assert len(run_jobs(max_jobs=3)) == 1


def test_a_post_save_receiver_does_not_loop(declare):
    @declare(unique_by=[])
    def sync(version: int) -> None:
        Group.objects.create(name="saved").delete()

    def receiver(instance, **kwargs):
        sync.using(delay=5).enqueue(instance.pk)

    sync.enqueue(0)
    post_save.connect(receiver, Group)
    try:
        run_jobs()
    finally:
        post_save.disconnect(receiver, Group)

    assert not ActiveJob.objects.exists()


def test_a_superseded_job_has_no_next_run(declare):
    @declare(unique_by=[])
    def crawl(page: int) -> None:
        from_outside(crawl.using(replace=True), 100).cancel()
        crawl.enqueue(page + 1)

    crawl.enqueue(1)
    run_jobs(max_jobs=1)

    assert not ActiveJob.objects.exists()


def test_a_superseded_job_that_still_holds_the_key_has_no_next_run(declare):
    @declare(unique_by=[])
    def crawl(page: int) -> None:
        with transaction.atomic():
            successor = from_outside(crawl.using(replace=True), 100)
            # As after a crash at the commit.
            connection.run_on_commit.clear()
        successor.cancel()
        created.append(crawl.enqueue(page + 1).created)

    created = []
    crawl.enqueue(1)
    run_jobs(max_jobs=1)

    assert created == [False]


def test_cancelling_a_job_that_awaits_a_retry_cancels_its_next_run(declare):
    @declare(unique_by=[], backoff=3600)
    def poll() -> None:
        poll.using(delay="1d").enqueue()
        raise ConnectionError

    first = poll.enqueue()
    run_jobs(raise_errors=False, max_jobs=1)
    assert ActiveJob.objects.count() == 2

    first.cancel()

    assert not ActiveJob.objects.exists()


def test_cancelling_a_superseded_job_spares_the_next_run_that_replace_has_changed(declare):
    @declare(unique_by=[])
    def crawl(context: JobContext, page: int) -> None:
        pages.append(page)
        if page == 1:
            crawl.enqueue(2)
            from_outside(crawl.using(replace=True), 100)
            get_job(context.id).cancel()

    pages = []
    crawl.enqueue(1)
    run_jobs()

    assert pages == [1, 100]


@pytest.mark.parametrize("way", ["commit hook", "async receiver", "save", "update"])
def test_a_side_effect_of_a_write_does_not_loop(declare, monkeypatch, way):
    @declare(unique_by=[])
    def sync(version: int) -> None:
        with transaction.atomic():
            Group.objects.create(name="saved").delete()
            Groups(Group).update()

    def defer(**kwargs):
        transaction.on_commit(partial(sync.using(delay=5).enqueue, 1))

    async def receive(**kwargs):
        await sync.using(delay=5).aenqueue(1)

    def save(self, **kwargs):
        Model.save(self, **kwargs)
        sync.using(delay=5).enqueue(self.pk)

    class Groups(QuerySet):
        def update(self):
            if way == "update":
                sync.using(delay=5).enqueue(1)

    if way == "save":
        monkeypatch.setattr(Group, "save", save)
    receiver = {"commit hook": defer, "async receiver": receive}.get(way, lambda **_: None)
    sync.enqueue(0)
    post_save.connect(receiver, Group)
    try:
        run_jobs()
    finally:
        post_save.disconnect(receiver, Group)

    assert not ActiveJob.objects.exists()


def test_a_handler_may_defer_its_next_run_itself(declare):
    @declare(unique_by=[])
    def crawl(page: int) -> None:
        with transaction.atomic():
            transaction.on_commit(lambda: crawl.using(delay=5).enqueue(page + 1))

    crawl.enqueue(1)
    run_jobs()

    assert ActiveJob.objects.get().payload == {"page": 2}


def test_an_async_handler_has_a_next_run(declare):
    @declare(unique_by=[])
    async def poll() -> None:
        await poll.using(delay=5).aenqueue()

    first = poll.enqueue()
    run_jobs()

    assert ActiveJob.objects.get().pk != first.id


def test_an_overridden_asave_does_not_loop(declare, monkeypatch):
    @declare(unique_by=[])
    async def sync(source: str) -> None:
        await Group().asave()
        await sync.using(delay=5).aenqueue("handler")

    async def asave(self):
        await sync.using(delay=5).aenqueue("asave")

    monkeypatch.setattr(Group, "asave", asave)
    sync.enqueue("view")
    run_jobs()

    assert ActiveJob.objects.get().payload == {"source": "handler"}


def test_a_shared_function_can_ask_for_no_next_run(declare):
    @declare(unique_by=[])
    def sync() -> None:
        sync.using(delay=5, replace=True, if_started="skip").enqueue()

    sync.enqueue()
    run_jobs()

    assert not ActiveJob.objects.exists()


def test_a_next_run_at_a_time_keeps_its_tags_and_its_place_among_the_handles(declare):
    @declare(unique_by=[], former_names="tests.watch")
    def poll() -> list:
        later = poll.using(at="2100-01-01T00:00Z", tags=["feed"]).prepare()
        jobs = enqueue_many([noop.using(delay="1d").prepare(), later, later])
        return [[job.id, job.outcome] for job in jobs]

    first = poll.enqueue()
    ActiveJob.objects.update(job_name="tests.watch")
    run_jobs()

    other, row = ActiveJob.objects.order_by("id")
    assert first.result == [[other.id, "created"], [row.id, "created"], [row.id, "found"]]
    assert row.meta["tags"] == ["feed"]
