"""The list of jobs and the page of one, in a browser."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from django_pgjobs.models import ActiveJob
from tests import factories

JOBS = "/admin/django_pgjobs/activejob/"


@pytest.mark.slow
def test_an_engineer_finds_the_job_sees_why_it_died_and_redrives_it(visitor):
    job = factories.dead_job(job_name="tests.noop", payload={"order_id": 88412})
    factories.dead_job(payload={"order_id": 1})
    page = visitor.open(JOBS)

    page.get_by_role("textbox", name="Search").fill("order_id=88412")
    page.get_by_role("textbox", name="Search").press("Enter")
    expect(page.get_by_role("heading", name="1 job matches order_id=88412")).to_be_visible()
    page.get_by_role("link", name="tests.noop").click()
    expect(page.get_by_text("all 3 attempts failed")).to_be_visible()
    page.get_by_role("button", name="Retry").click()

    expect(page.locator("#attempts")).to_contain_text("Retried manually")
    assert ActiveJob.objects.get().pk == job.pk


@pytest.mark.exhaustive
def test_the_page_of_a_job_follows_it_while_it_is_open(visitor):
    job = factories.pending_job()
    page = visitor.open(f"{JOBS}{job.pk}/change/")
    expect(page.get_by_text("Pending for")).to_be_visible()

    job_id = job.pk
    job.delete()
    factories.completed_job(pk=job_id)

    # Returning to the tab triggers an immediate refresh.
    page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")

    expect(page.locator("#state")).to_contain_text("Completed")


@pytest.mark.exhaustive
def test_one_checkbox_selects_all_jobs_on_a_page(visitor):
    factories.pending_jobs(3)
    page = visitor.open(f"{JOBS}?status=pending")

    page.get_by_role("checkbox", name="Select all").check()

    expect(page.get_by_text("3 selected")).to_be_visible()
    page.get_by_role("checkbox", name="Select job").first.uncheck()
    expect(page.get_by_text("2 selected")).to_be_visible()
