"""What the admin says about an unreached step, a replaced exception class and an old error."""

from __future__ import annotations

from html import unescape

import pytest
from django.urls import reverse

from django_pgjobs import JobContext
from django_pgjobs.models import CompletedJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.monitoring.diagnosis import diagnose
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

    def checkout(*, is_guarded=True):
        job = handler.enqueue(is_guarded=is_guarded)
        run_jobs(raise_errors=False)
        advance("1 minute")
        run_jobs(raise_errors=False)
        return job

    return checkout


@pytest.mark.parametrize("status", ["dead", "completed"])
def test_an_unreached_step_is_named_with_its_cure(viewer, checkout, status):
    job = checkout()
    # Earlier releases could complete such a job.
    CompletedJob.objects.filter(pk=job.id).update(status=status)

    page = page_of(viewer, job)

    assert [row.state for row in page.context["steps"]] == ["not reached"]
    for text in (unescape(page.text), " ".join(diagnose(job.id).reasons)):
        assert ("'<charge>'" in text, CURE in text) == (True, True)
    assert "<charge>" not in page.text


def test_a_replay_that_reaches_its_step_gets_no_notice(viewer, checkout):
    job = checkout(is_guarded=False)

    assert CURE not in page_of(viewer, job).text + viewer.get(OVERVIEW).text


def test_a_job_with_an_unreached_step_is_a_problem(viewer, checkout):
    checkout()

    overview = viewer.get(OVERVIEW).context

    assert "dead_jobs" in {problem.kind for problem, _fix in overview["problems"]}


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
