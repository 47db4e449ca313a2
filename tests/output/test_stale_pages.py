"""A tag still announces the end of work that finished after the view had read it."""

from __future__ import annotations

import pytest

from django_pgjobs import enqueue_batch
from tests.app.jobs import noop
from tests.app.tasks import echo

pytestmark = [pytest.mark.django_db, pytest.mark.urls("tests.output.repeats")]

ENQUEUES = {
    "job": noop.enqueue,
    "jobs": noop.enqueue,
    "task": echo.enqueue,
    "batch": lambda: enqueue_batch([noop.prepare()]),
}


@pytest.mark.parametrize("kind", ENQUEUES)
def test_only_the_request_that_saw_unfinished_work_gets_a_live_bar(client, kind):
    path = f"/race/{kind}/{ENQUEUES[kind]().id}"

    stale = client.get(path).text
    fresh = client.get(path).text

    assert ('data-state="done"' in stale, 'data-state="done"' in fresh) == (True, True)
    for markup in ("data-pgjobs-url", "progress.js", 'http-equiv="refresh"'):
        assert (markup in stale, markup in fresh) == (True, False), markup
    assert ("output.js" in stale, "output.js" in fresh) == (kind != "batch", False)


def test_a_job_that_finishes_in_the_request_that_enqueued_it_only_sends_the_event(client):
    page = client.get("/enqueue/finished").text

    assert ('data-state="done"' in page, '?reload=0"' in page) == (True, True)
    assert "http-equiv" not in page
