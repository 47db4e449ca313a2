"""A request that has enqueued a job is marked, so that its page doesn't reload itself."""

from __future__ import annotations

import pytest
from django.core.signals import request_finished, request_started

from django_pgjobs import enqueue_many
from django_pgjobs.producer.web_requests import has_enqueued
from tests.app.jobs import noop


@pytest.mark.parametrize("is_bulk", [False, True])
@pytest.mark.parametrize("carrier", ["environ", "scope"])
def test_only_the_request_that_enqueued_is_marked(
    db, rf, async_rf, monkeypatch, *, carrier, is_bulk
):
    # Django would close the test's connection at both ends of the request.
    monkeypatch.setattr("django.db.connection.close_if_unusable_or_obsolete", lambda: None)
    request = (rf if carrier == "environ" else async_rf).get("/")

    request_started.send(None, **{carrier: getattr(request, carrier)})
    before = has_enqueued(request)
    enqueue_many([noop.prepare()]) if is_bulk else noop.enqueue()
    in_thread = has_enqueued(None)
    request_finished.send(None)

    assert (before, in_thread) == (False, True)
    assert (has_enqueued(request), has_enqueued(None)) == (True, False)
