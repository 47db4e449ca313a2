"""The script that keeps a page up to date."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from playwright.sync_api import expect

from django_pgjobs.administration import operations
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
    operations.pause(None, "mail")

    refresh(page)

    expect(page.locator("#problems")).to_contain_text("paused")
    expect(queues).not_to_contain_text("paused")
    page.locator("#pg-live + label input").focus()
    refresh(page)
    expect(queues).to_contain_text("paused")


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
