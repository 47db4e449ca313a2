"""A cancellation or a replace reaches what follows from a job, even if its handler finishes."""

from __future__ import annotations

from contextlib import closing, contextmanager

import pytest
from django.db import connection as django_connection

from django_pgjobs import JobContext, enqueue_batch, get_job, operations
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations.dependents import describe_dependents
from django_pgjobs.store.finish.finishing import find_row_locked_jobs
from django_pgjobs.testing import run_jobs
from django_pgjobs.testing.worker import InlineWorker

pytestmark = pytest.mark.django_db


@pytest.fixture
def encode(declare):
    @declare(unique_by="video")
    def encode(*, video=1, file="old"):
        return file

    return encode


@pytest.fixture
def publish(declare):
    @declare
    def publish(context: JobContext):
        return [parent.result for parent in context.parents]

    return publish


@contextmanager
def running():
    """Claim the next job, and call its handler when the block ends."""
    with closing(InlineWorker(get_settings(), registry)) as worker:
        worker.maintain()
        attempt = worker.claim()
        with django_connection.cursor() as cursor:
            # Otherwise replace would wait to see whether the job really starts.
            cursor.execute("UPDATE jobs_active SET locked_at = locked_at - interval '5s'")
        yield
        worker.finish(worker.execute(attempt))


def preview():
    wanted = operations.UnfinishedFilter(status="running")
    return describe_dependents("cancel", wanted, ActiveJob.objects.all())


class TestCancellation:
    def test_the_announced_dependents_are_cancelled_until_a_redrive(self, encode, publish):
        job = encode.enqueue()
        first = publish.using(after=job).enqueue()
        second = publish.using(after=first).enqueue()
        fallback = publish.using(after_failed=job).enqueue()
        cleanup = publish.using(after_ended=job).enqueue()
        with running():
            cancelled, _, caveat = preview()
            job.cancel()
        run_jobs()

        assert f"#{first.id} " in cancelled
        assert f"#{second.id} " in cancelled
        assert "fallback" in caveat
        assert (job.result, cleanup.result) == ("old", ["old"])
        assert first.status == second.status == fallback.status == "cancelled"

        operations.redrive(first.id)
        run_jobs()
        assert get_job(second.id).result == [["old"]]

    def test_its_batch_does_not_go_on(self, encode, publish):
        job = encode.using(batch=(batch := enqueue_batch([encode.prepare(video=2)]))).enqueue()
        callback = publish.using(after=batch).enqueue()
        with running():
            operations.cancel(ActiveJob.objects.get(status="running").pk)
        run_jobs()

        assert (job.status, callback.status) == ("completed", "cancelled")
        assert batch.progress().completed == 2

    @pytest.mark.django_db(transaction=True)
    def test_a_locked_dependent_delays_only_its_parent(self, encode, publish, connection):
        job, other = encode.enqueue(), encode.enqueue(video=2)
        dependent = publish.using(after=[job, other]).enqueue()
        with running():
            job.cancel()
            with connection.transaction():
                lock = "SELECT FROM jobs_active WHERE id = %s FOR UPDATE"
                connection.execute(lock, [dependent.id])

                assert find_row_locked_jobs(django_connection, [job.id, other.id]) == [job.id]

    @pytest.mark.django_db(transaction=True)
    @pytest.mark.parametrize("when", ["before", "after", "force"])
    def test_a_poller_stops(self, declare, when):
        @declare(unique_by="feed")
        def poll(context: JobContext, *, feed):
            if when == "before":
                get_job(context.id).cancel()
            later = poll.using(delay=60).enqueue(feed=feed)
            if later.created:
                announced.append(f"#{later.id} " in preview()[0])
                (operations.force_stop if when == "force" else operations.cancel)(context.id)

        announced = []
        poll.enqueue(feed=1)
        run_jobs(raise_errors=when != "force")

        assert announced == ([] if when == "before" else [True])
        assert not ActiveJob.objects.exists()


class TestReplace:
    def test_dependents_get_the_new_result(self, encode, publish):
        old = encode.enqueue()
        dependent = publish.using(after=old).enqueue()
        with running():
            encode.using(replace=True).enqueue(file="new")
            assert preview() == []
        later = publish.using(after=old).enqueue()
        run_jobs()

        assert (old.result, dependent.result) == ("old", ["new"])
        assert later.result == ["new"]

    def test_an_atomic_job_hands_over_too(self, declare, publish):
        @declare(unique_by="video", atomic=True)
        def encode(*, video=1, file="old"):
            return file

        dependent = publish.using(after=(old := encode.enqueue())).enqueue()
        with running():
            encode.using(replace=True).enqueue(file="new")
        run_jobs()

        assert (old.result, dependent.result) == ("old", ["new"])

    def test_a_batch_and_a_wait_get_only_the_new_result(self, declare, encode, publish):
        @declare
        def wait(context: JobContext, *, job_id):
            return context.wait_for_job("encode", job_id).result

        batch = enqueue_batch([encode.prepare()])
        waiter = wait.enqueue(job_id=ActiveJob.objects.get().pk)
        callback = publish.using(after=batch).enqueue()
        with running():
            encode.using(replace=True).enqueue(file="new")
        run_jobs()

        assert (callback.result, waiter.result) == (["new"], "new")

    def test_a_job_that_replaces_itself_releases_its_dependents(self, declare, publish):
        @declare(unique_by="feed")
        def poll(*, feed):
            poll.using(replace=True, delay=60).enqueue(feed=feed)
            return "first"

        dependent = publish.using(after=poll.enqueue(feed=1)).enqueue()
        run_jobs()

        assert dependent.result == ["first"]
