"""The script that keeps a page up to date."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from playwright.sync_api import expect

from django_pgjobs.operations import actions, force_stop
from tests import factories

OVERVIEW = "/admin/django_pgjobs/"


def refresh(page):
    """Trigger an immediate refresh, as returning to the tab does."""
    page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")


@pytest.mark.slow
def test_a_refresh_updates_everything_except_the_part_in_use(visitor):
    an_hour_ago = factories.server_now() - timedelta(hours=1)
    factories.pending_job(queue_name="mail", scheduled_at=an_hour_ago)
    page = visitor.open(OVERVIEW)
    queues = page.locator("#queues")
    queues.get_by_role("link", name="mail").focus()
    actions.pause(None, "mail")

    refresh(page)

    expect(page.locator("#problems")).to_contain_text("paused")
    expect(queues).not_to_contain_text("paused")
    page.locator("#pg-live + label input").focus()
    refresh(page)
    expect(queues).to_contain_text("paused")


@pytest.mark.slow
def test_a_selection_holds_a_list_and_its_time_until_it_is_cleared(visitor):
    factories.pending_job()
    page = visitor.open(f"{OVERVIEW}activejob/?status=pending")
    rows = page.locator("#jobs tbody tr")
    rows.get_by_role("checkbox").check()
    time = page.locator("#pg-live time").get_attribute("datetime")
    factories.pending_job()

    refresh(page)

    expect(page.locator("#pg-held")).to_be_visible()
    expect(page.locator("#pg-live time")).to_have_attribute("datetime", time)
    rows.get_by_role("checkbox").uncheck()
    refresh(page)
    expect(rows).to_have_count(2)
    expect(page.locator("#pg-held")).to_be_hidden()
    expect(page.locator("#pg-live time")).not_to_have_attribute("datetime", time)


@pytest.mark.exhaustive
def test_a_job_that_stops_running_loses_the_actions_for_running_jobs(visitor):
    job = factories.running_job()
    page = visitor.open(f"{OVERVIEW}activejob/{job.pk}/change/")
    link = page.get_by_role("link", name="Stop and run again")
    expect(link).to_be_visible()
    force_stop(job.pk)

    refresh(page)

    expect(link).to_have_count(0)


@pytest.mark.exhaustive
def test_the_time_turns_red_when_the_server_does_not_respond(visitor):
    page = visitor.open(OVERVIEW)
    alarm = re.compile("pg-alarm")
    page.route("**/*", lambda route: route.abort())

    refresh(page)

    expect(page.locator("#pg-live")).to_have_class(alarm)
    page.unroute("**/*")
    refresh(page)
    expect(page.locator("#pg-live")).not_to_have_class(alarm)
    visitor.errors.clear()
