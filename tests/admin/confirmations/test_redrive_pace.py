"""A bulk retry obeys every field of its form, acts once, and reports what became of its jobs."""

from __future__ import annotations

import pytest
from django.utils.html import strip_tags

from django_pgjobs import operations
from django_pgjobs.models import ActiveJob, BulkAct, CompletedJob
from django_pgjobs.operations import bulk
from tests import factories
from tests.admin.conftest import agree, url
from tests.admin.walking import open_form

pytestmark = pytest.mark.django_db


def retry(client, jobs, **fields):
    factories.CompletedJobFactory.create_batch(jobs, status="dead")
    return agree(client, client.get(url("completedjob", "redrive")), **fields)


def work_through():
    while bulk.work_on(BulkAct.objects.get().pk):
        pass
    return BulkAct.objects.get()


@pytest.mark.parametrize(
    ("pace", "typed", "stored"),
    [("trial", "0,5", (5, 0.5)), ("all", "2.5", (0, 2.5)), ("all", "", (0, None))],
)
def test_a_typed_rate_applies_with_or_without_a_trial(operator, pace, typed, stored):
    retry(operator, 1, pace=pace, rate=typed)

    assert BulkAct.objects.values_list("trial", "rate").get() == stored


@pytest.mark.parametrize("typed", ["1.000", "0", "nan"])
def test_an_unclear_rate_is_refused(operator, typed):
    page = retry(operator, 1, pace="all", rate=typed)

    assert list(page.context["form"].errors) == ["rate"]
    assert not BulkAct.objects.exists()


def test_a_tolerance_stops_a_retry_that_would_fit_in_one_batch(operator):
    retry(operator, 29, pace="all", stops="on")
    work_through()
    ActiveJob.objects.update(attempt=1)

    assert work_through().stopped == {"failed": 10, "of": 10}
    assert CompletedJob.objects.count() == 19


def test_a_tolerance_lets_all_jobs_through_if_they_succeed(operator):
    retry(operator, 29, pace="all", stops="on")
    sizes = []
    while retried := list(ActiveJob.objects.values_list("pk", flat=True)):
        sizes.append(len(retried))
        ActiveJob.objects.all().delete()
        for job_id in retried:
            factories.completed_job(id=job_id)
        action = work_through()

    assert sizes == [10, 10, 9]
    assert (action.done, action.stopped) == (29, {})


def test_without_a_tolerance_all_jobs_are_retried_at_once(operator):
    retry(operator, 11, pace="all")

    assert ActiveJob.objects.count() == 11


def test_after_a_double_click_one_stop_ends_the_retry(operator):
    factories.CompletedJobFactory.create_batch(3, status="dead")
    form = open_form(operator, url("completedjob", "redrive"))

    first, second = (
        form.post(operator, reason="Fixed.", pace="all", rate="0.01") for _ in range(2)
    )
    open_form(operator, second.url).post(operator)

    assert first.url == second.url
    assert BulkAct.objects.get().stopped == {"by": operator.user.username}


def test_the_progress_page_counts_each_job_of_a_trial_once(operator):
    page = retry(operator, 6, pace="trial").wsgi_request.path
    ActiveJob.objects.update(status="failed", attempt=1)
    backing_off = strip_tags(operator.get(page).text)
    operations.cancel(ActiveJob.objects.values_list("pk", flat=True))
    work_through()
    cancelled = strip_tags(operator.get(page).text)

    assert "0 dead, 5 retrying, 0 cancelled or deleted, 0 without" in backing_off
    assert "0 dead, 0 retrying, 5 cancelled or deleted, 0 without" in cancelled
    assert ("died again" in cancelled, "failed again" in cancelled) == (False, False)
