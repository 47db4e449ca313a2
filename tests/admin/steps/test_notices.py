"""What the admin says about an unreached step, a replaced exception class and an old error."""

from __future__ import annotations

from datetime import timedelta
from html import unescape

import pytest
from django.db.models import F
from django.urls import reverse

from django_pgjobs import JobContext
from django_pgjobs.models import CompletedJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.observability.diagnosis import diagnose
from django_pgjobs.testing import advance, run_jobs
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db

OVERVIEW = reverse("admin:app_list", args=["django_pgjobs"])
CURE = "context.skip_unfinished_steps()"


def page_of(client, job, **query):
    return client.get(url("activejob", "change", job.id), query)


@pytest.fixture
def checkout(declare):
    """Return a function that runs a job whose step fails once, and whose replay may skip it."""
    tried = set()

    def charge(job_id):
        if job_id not in tried:
            tried.add(job_id)
            raise ConnectionError

    @declare(name="tests.checkout", backoff=0)
    def handler(context: JobContext, is_guarded: bool) -> None:
        if not (is_guarded and context.id in tried):
            context.step("<charge>", lambda: charge(context.id))

    def checkout(*, is_guarded=True, tenant=7):
        job = handler.using(tenant=tenant).enqueue(is_guarded=is_guarded)
        run_jobs(raise_errors=False)
        advance("1 minute")
        run_jobs(raise_errors=False)
        return job

    return checkout


def as_completed(job):
    """Give a job the stored form in which earlier releases could complete it."""
    CompletedJob.objects.filter(pk=job.id).update(status="completed")
    return job


def test_an_unreached_step_is_named_with_its_cure_but_is_no_problem(viewer, checkout):
    checkout(is_guarded=False)
    problems = viewer.get(OVERVIEW).context["problems"]
    as_completed(checkout())
    job = as_completed(checkout())

    page, overview = page_of(viewer, job), viewer.get(OVERVIEW)

    assert [row.state for row in page.context["steps"]] == ["not reached"]
    for text in (unescape(page.text), unescape(overview.text), diagnose(job.id).reasons[0]):
        assert ("'<charge>'" in text, CURE in text) == (True, True)
    assert "<charge>" not in page.text + overview.text
    (notice,) = overview.context["unreached"]
    assert (notice.text[:2], notice.url) == ("2 ", url("completedjob", "change", job.id))
    assert len(overview.context["problems"]) == len(problems)


def test_a_replay_that_reaches_its_step_gets_no_notice(viewer, checkout):
    job = checkout(is_guarded=False)

    assert CURE not in page_of(viewer, job).text + viewer.get(OVERVIEW).text


def test_the_notice_lasts_a_day(viewer, checkout):
    as_completed(checkout())
    JobStep.objects.update(unreached_at=F("unreached_at") - timedelta(hours=25))

    assert not viewer.get(OVERVIEW).context["unreached"]


def test_a_job_that_is_dead_instead_is_only_a_problem(viewer, checkout):
    job = checkout()

    overview = viewer.get(OVERVIEW).context

    assert "dead_jobs" in {problem.kind for problem, _fix in overview["problems"]}
    assert not overview["unreached"]
    assert CURE in page_of(viewer, job).text


def test_the_notice_needs_the_permission_to_view_finished_jobs(client_of, checkout):
    as_completed(checkout())

    assert CURE not in client_of("view_activejob").get(OVERVIEW).text


def test_the_notice_leaves_out_other_tenants(viewer, checkout, settings):
    own, _other = as_completed(checkout()), as_completed(checkout(tenant=8))
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}

    (notice,) = viewer.get(OVERVIEW).context["unreached"]

    assert (notice.text[:2], notice.url) == ("1 ", url("completedjob", "change", own.id))


@pytest.mark.parametrize("is_missing", [False, True])
def test_a_replaced_exception_class_is_noted(viewer, declare, is_missing):
    def charge():
        raise ConnectionResetError

    @declare
    def handler(context: JobContext) -> None:
        try:
            context.step("charge", charge)
        except ConnectionError:
            context.sleep("wait", "1 day")

    job = handler.enqueue()
    run_jobs()
    if is_missing:
        step = JobStep.objects.get(name="charge")
        renamed = step.error.replace("ConnectionResetError", "Removed")
        JobStep.objects.filter(name="charge").update(error=renamed)
    advance("1 day")
    run_jobs()

    assert ("builtins.ConnectionError instead" in page_of(viewer, job).text) == is_missing


@pytest.mark.parametrize("tries", [None, 3])
def test_an_error_heads_the_page_only_until_the_workflow_gets_past_it(viewer, declare, tries):
    errors = [ConnectionError()]

    def call():
        if errors:
            raise errors.pop()

    @declare(backoff="1 minute")
    def handler(context: JobContext) -> None:
        context.step("call", call, max_attempts=tries)
        context.receive("decision", timeout=None)

    job = handler.enqueue()
    run_jobs(raise_errors=False)
    assert page_of(viewer, job).context["failure"].text == "ConnectionError"

    advance("1 hour")
    run_jobs()
    assert page_of(viewer, job).context["failure"] is None
    assert page_of(viewer, job, claim=1).context["failure"].text == "ConnectionError"

    job.send("decision")
    assert page_of(viewer, job).context["failure"] is None
