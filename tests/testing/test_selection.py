"""``run_jobs`` can run only one job, or only one queue."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from django_pgjobs import operations
from django_pgjobs.exceptions import UnknownJob
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import enqueue_old_version, enqueued, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db


@pytest.fixture
def split(declare):
    @declare(name="split", former_names="cut", concurrency=1)
    def split(*, again: bool = False):
        noop.enqueue()
        if again:
            split.enqueue()

    return split


def names(runs):
    return [run.name for run in runs]


def test_a_job_runs_in_every_queue_and_tenant_and_leaves_the_others_untouched(split):
    noop.using(priority=9).enqueue()
    first = split.using(queue="slow", tenant=7).enqueue(again=True)
    second = split.using(tenant=-3).enqueue()

    runs = run_jobs(split)

    assert names(runs) == ["split"] * 3
    assert [run.id for run in runs[:2]] == [first.id, second.id]
    assert [*ActiveJob.objects.values_list("status", "claims")] == [("pending", 0)] * 4


def test_jobs_of_one_millisecond_run_in_the_order_of_their_enqueues(split):
    at = datetime(2026, 1, 1, tzinfo=UTC)
    places = [("slow", 7), ("default", 9), ("slow", -3), ("default", 2), ("slow", 7)]
    jobs = [split.using(queue=queue, tenant=tenant).enqueue() for queue, tenant in places]
    ActiveJob.objects.update(scheduled_at=at)

    assert [run.id for run in run_jobs(split)] == [job.id for job in jobs]


def test_a_name_includes_its_former_names_but_not_the_reverse(split):
    enqueue_old_version("cut", 1)
    split.enqueue()
    assert names(run_jobs("cut")) == ["cut"]

    enqueue_old_version("cut", 1)
    assert names(run_jobs("split")) == ["split", "cut"]


def test_a_queue_runs_alone_or_together_with_a_job(split):
    for job in (split, noop):
        job.enqueue()
        job.using(queue="slow").enqueue()

    assert names(run_jobs(split, queue="slow")) == ["split"]
    assert names(run_jobs(queue="slow")) == [noop.name]
    assert {*ActiveJob.objects.values_list("queue_name", flat=True)} == {"default"}
    assert enqueued(split) == [{}]


def test_a_selected_job_still_waits_for_its_parent_its_group_and_its_queue(split):
    split.using(after=noop.using(group="g").enqueue()).enqueue()
    split.using(group="g").enqueue()
    split.using(queue="slow").enqueue()
    operations.pause("slow")

    assert run_jobs(split) == []
    run_jobs(noop)
    assert names(run_jobs(split)) == ["split"] * 2


def test_a_selected_chunk_is_filled(declare):
    sizes = []

    @declare(chunk=5)
    def index(jobs):
        sizes.append(len(jobs))

    for number in range(3):
        index.enqueue(number=number)
    run_jobs(index)

    assert sizes == [3]


def test_a_selection_that_cannot_be_meant_is_an_error(split):
    with pytest.raises(UnknownJob):
        run_jobs("spilt")
    with pytest.raises(TypeError):
        run_jobs(split.using(queue="slow"))
    with pytest.raises(ValueError, match="slow"):
        run_jobs(queue=["slow"])
