"""A job's uid is the same in every attempt, and no other job gets it."""

from __future__ import annotations

import pytest

from django_pgjobs import ChunkedJob, JobContext, operations
from django_pgjobs.handler.uids import derive_uid, epoch_microseconds
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.outbox import publish
from django_pgjobs.outbox.targets import get_target
from django_pgjobs.testing import advance, run_jobs

pytestmark = pytest.mark.django_db


def run_under_one_id(enqueue):
    """Run a job, lose it as a restore would, and run another with the same id."""
    first = enqueue()
    run_jobs()
    CompletedJob.objects.all()._raw_delete("default")
    ActiveJob.objects.filter(pk=enqueue().id).update(id=first.id)
    run_jobs()


def test_the_derivation_is_the_same_in_every_release():
    assert derive_uid(1, 1_800_000_000_000_000) == "104003e3-0f9d-5222-a2f9-a2764e1c57aa"


def test_a_job_that_gets_the_id_of_a_lost_one_has_another_uid(declare):
    seen = []

    @declare
    def pay(context: JobContext):
        seen.append((context.id, context.uid))

    run_under_one_id(pay.enqueue)

    assert [len(set(values)) for values in zip(*seen, strict=True)] == [1, 2]


def test_the_uid_outlasts_a_redrive_and_a_rename_but_is_not_cloned(declare):
    seen = []

    def pay(context: JobContext):
        seen.append(context.uid)
        raise ConnectionError

    old, new = (declare(name=name, max_attempts=1)(pay) for name in ("tests.old", "tests.new"))
    job = old.enqueue()
    run_jobs(raise_errors=False)
    operations.redrive(job.id)
    operations.move(job.id, job=new, queue="other")
    run_jobs(raise_errors=False)
    advance("1 hour")
    operations.redrive(job.id)
    run_jobs(raise_errors=False)
    operations.clone(job.id)
    run_jobs(raise_errors=False)

    assert [uid == seen[0] for uid in seen] == [True, True, True, False]


def test_the_uid_outlasts_a_sleep(declare):
    seen = []

    @declare
    def pay(context: JobContext):
        seen.append(context.uid)
        context.sleep("wait", "1 hour")

    pay.enqueue()
    run_jobs()
    advance("1 hour")
    run_jobs()

    assert seen == [seen[0]] * 2


def test_each_job_of_a_chunk_has_the_uid_of_its_row(declare):
    seen = set()

    @declare(chunk=10)
    def pay(jobs: list[ChunkedJob]):
        seen.update(one.uid for one in jobs)

    for tenant in (1, 1, 1, 2):
        pay.using(tenant=tenant).enqueue()
    expected = {
        derive_uid(row.id, epoch_microseconds(row.created_at)) for row in ActiveJob.objects.all()
    }
    run_jobs()

    assert seen == expected


@pytest.fixture
def shelf(settings):
    settings.PGJOBS = {"OUTBOX": {"shelf": {"BACKEND": "tests.outbox.targets.Shelf"}}}
    return get_target("shelf")


def test_events_with_the_same_id_have_different_uids(shelf):
    run_under_one_id(lambda: publish("paid", {}, to="shelf"))

    (first,), (second,) = shelf.calls
    assert first.id == second.id
    assert first.uid != second.uid


def test_an_event_of_an_earlier_release_keeps_its_deduplication_id(shelf):
    job = publish("paid", {}, to="shelf")
    ActiveJob.objects.update(meta=None)
    run_jobs()

    assert shelf.calls[0][0].uid == str(job.id)
