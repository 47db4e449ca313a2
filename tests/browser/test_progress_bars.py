"""A progress bar reloads its page once, and never repeats a request that enqueued."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from django_pgjobs import enqueue_batch
from django_pgjobs.models import ActiveJob
from tests.app.jobs import noop
from tests.browser.viewing import LISTEN, finish

pytestmark = [pytest.mark.exhaustive, pytest.mark.urls("tests.output.repeats")]


@pytest.fixture
def page(visitor):
    page = visitor.open("/host")
    page.add_init_script(LISTEN)
    return page


@pytest.mark.slow
def test_a_page_that_enqueued_is_not_reloaded(page):
    page.goto("/enqueue/id")

    assert finish(page) == "finished"
    expect(page.locator("[data-state=done]")).to_be_visible()
    assert not ActiveJob.objects.exists()


@pytest.mark.slow
def test_a_page_is_reloaded_if_its_batch_finished_while_it_was_built(page):
    page.goto(f"/race/batch/{enqueue_batch([noop.prepare()]).id}")

    expect(page.get_by_role("heading")).to_have_text("The result")
    assert page.evaluate("performance.getEntriesByType('navigation')[0].type") == "reload"
    expect(page.locator("script, [data-pgjobs-url]")).to_have_count(0)


def test_a_bar_that_is_inserted_into_the_response_to_a_post_does_not_post_again(page):
    page.click("text=Post")
    expect(page.locator("progress")).to_be_visible()

    assert finish(page) == "GET"


def test_a_post_by_a_script_reloads_the_page_only_for_a_user(page):
    with page.expect_response("**/jobs/progress/**"):
        page.goto("/host?auto")
    assert finish(page) == "finished"

    page.goto("/host")
    with page.expect_response("**/jobs/progress/**"):
        page.click("text=Insert")
    assert finish(page) == "GET"


def test_a_stale_page_is_reloaded_once(page):
    url = f"/status/{noop.enqueue().id}"
    stale = page.goto(url).text()
    page.route(f"**{url}", lambda route: route.fulfill(body=stale, content_type="text/html"))

    assert finish(page, 2) == "GET finished"


@pytest.mark.parametrize(("path", "event"), [("visit", "GET"), ("both", "finished")])
def test_a_page_reloads_unless_any_bar_shows_its_own_job(page, path, event):
    page.goto(f"/{path}/{noop.enqueue().id}?above")

    assert finish(page) == event
