"""What the tags render for a page, and for a fragment that a script inserts."""

from __future__ import annotations

import json

import pytest
from asgiref.sync import async_to_sync
from django.template import Context, RequestContext

from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop
from tests.output.watching import TAGS

from .jobs import says
from .repeats import ENQUEUES

pytestmark = pytest.mark.django_db


def test_only_a_page_that_the_browser_loads_itself_refreshes_without_scripts(rf):
    values = {"job": says.enqueue(words=[]).id}

    def refreshes(headers):
        page = TAGS.render(RequestContext(rf.get("/", headers=headers), values))
        return page.count('<meta http-equiv="refresh" content="3">')

    assert refreshes({}) == refreshes({"Sec-Fetch-Mode": "navigate"}) == 2
    assert not refreshes({"Sec-Fetch-Mode": "cors"})
    assert not refreshes({"Accept": "*/*"})
    for name in ("HX-Request", "Turbo-Frame", "X-Turbo-Request-Id", "X-Requested-With"):
        assert not refreshes({name: "1"})
    assert "http-equiv" not in TAGS.render(Context(values))


def reloads(response):
    """Return whether a page reloads itself with scripts, and without them."""
    return '?reload=0"' not in response.text, "http-equiv" in response.text


@pytest.mark.urls("tests.output.repeats")
@pytest.mark.parametrize("way", ENQUEUES)
def test_a_request_that_enqueued_is_never_repeated(client, way):
    for send in (client.get, client.get, client.post):
        assert reloads(send(f"/enqueue/{way}")) == (False, False)

    status = f"/status/{noop.enqueue().id}"
    assert reloads(client.get(status)) == (True, True)
    assert reloads(client.post(status)) == (False, False)


@pytest.mark.urls("tests.output.repeats")
def test_an_enqueue_in_a_subtask_of_an_async_view_counts(client, async_client):
    noop.using(unique_key="one").enqueue()

    for get in (client.get, async_to_sync(async_client.get)):
        assert reloads(get("/subtask")) == (False, False)


@pytest.mark.urls("tests.output.repeats")
def test_a_page_is_not_cached_before_its_job_has_finished(client):
    url = f"/cached/{noop.enqueue().id}"
    assert "max-age" not in client.get(url).get("Cache-Control", "")

    run_jobs()

    assert 'data-state="done"' in (response := client.get(url)).text
    assert "max-age" in response["Cache-Control"]


@pytest.mark.urls("tests.output.repeats")
def test_an_unrelated_enqueue_does_not_stop_a_reload(client):
    url = f"/visit/{noop.enqueue().id}"

    assert reloads(response := client.get(url)) == (True, False)
    assert "Reload the page" in response.text
    assert "data-pgjobs-no-reload" not in response.text
    assert reloads(client.post(url)) == (False, False)


@pytest.mark.urls("tests.output.repeats")
@pytest.mark.parametrize("position", ["above", "below"])
def test_an_older_jobs_bar_does_not_repeat_the_pages_enqueue(client, position):
    page = client.get(f"/both/{noop.enqueue().id}?{position}").text

    assert "http-equiv" not in page


@pytest.mark.urls("tests.output.repeats")
def test_a_requests_meta_can_be_stored_as_json(client):
    meta = client.get("/enqueue/id").wsgi_request.META

    stored = json.dumps({key: meta[key] for key in meta if not key.startswith("wsgi.")})

    assert "pgjobs" not in stored
