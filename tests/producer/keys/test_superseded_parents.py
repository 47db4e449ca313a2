"""A condition on a superseded job holds for its successor, even if that is a parent already."""

from __future__ import annotations

from itertools import permutations

import pytest
from django.db import transaction

from django_pgjobs import Cancel, JobContext, Snooze, enqueue_batch
from django_pgjobs.exceptions import InvalidOption
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.usefixtures("tables")


@pytest.fixture
def approve(declare):
    @declare(unique_by=[])
    def approve(context: JobContext) -> None:
        context.sleep("pause", 600)
        raise Cancel("Refused.")

    return approve


def supersede(job):
    old = job.enqueue()
    run_jobs()
    new = job.using(replace=True).enqueue()
    run_jobs()
    return old, new


@pytest.mark.parametrize("options", [("after", "after_failed"), ("after_failed", "after")])
def test_a_successor_cannot_both_succeed_and_fail(approve, options):
    old, new = supersede(approve)

    with transaction.atomic():
        with pytest.raises(InvalidOption, match=f"job {new.id}"):
            noop.using(**dict(zip(options, (old, new), strict=True))).enqueue()

        assert ActiveJob.objects.get().id == new.id


def test_a_successor_cannot_fail_while_its_batch_succeeds(approve):
    old, new = supersede(approve)

    with pytest.raises(InvalidOption, match=f"job {new.id}"):
        enqueue_batch([approve.prepare()], on_success=noop.using(after_failed=old).prepare())


def test_a_fallback_of_its_batch_still_needs_the_successor_to_succeed(approve):
    old, _ = supersede(approve)
    enqueue_batch([approve.prepare()], on_failure=noop.using(after=old).prepare())

    advance("1h")
    run_jobs()

    assert CompletedJob.objects.get(job_name=noop.name).status == "cancelled"


def test_a_batch_forgets_an_outsider_whose_successor_is_a_member(approve):
    approve.enqueue()
    run_jobs()
    batch = enqueue_batch([approve.prepare()])

    approve.using(replace=True, batch=batch).enqueue()
    run_jobs()

    progress = batch.progress()
    assert (progress.unfinished, progress.cancelled) == (1, 0)


@pytest.mark.parametrize("succeeds", [True, False])
@pytest.mark.parametrize(
    "options", list(permutations(["after", "after_failed", "after_ended"], 2))
)
def test_a_dependent_of_both_jobs_keeps_both_conditions(declare, options, succeeds):
    dependents = []

    @declare(unique_by=[])
    def review(context: JobContext, is_new: bool) -> None:
        if not is_new:
            new = review.using(replace=True).enqueue(True)
            parents = dict(zip(options, (context.id, new), strict=True))
            dependents.append(noop.using(**parents).enqueue())
            raise Snooze(600)
        if not succeeds:
            raise Cancel("Refused.")

    review.enqueue(False)
    run_jobs()

    is_unmet = ("after_failed" if succeeds else "after") in options
    assert [job.status for job in dependents] == ["cancelled" if is_unmet else "completed"]
