"""A request that has enqueued a job is marked, so that its page doesn't reload itself."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.core.signals import request_finished, request_started

from django_pgjobs import enqueue_many
from django_pgjobs.producer.web_requests import RequestRecord, find_request_record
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
    (job,) = enqueue_many([noop.prepare()]) if is_bulk else [noop.enqueue()]
    in_thread = find_request_record(None)
    with ThreadPoolExecutor() as executor:
        in_other_thread = executor.submit(find_request_record, request).result()
    request_finished.send(None)

    assert in_thread is in_other_thread
    assert in_thread.has_enqueued(job.id, is_batch=False)
    assert not in_thread.has_enqueued(job.id, is_batch=True)
    assert not find_request_record(None).has_enqueued(job.id, is_batch=False)


def test_a_full_record_stands_for_any_job():
    assert RequestRecord(job_ids=set(range(100_000))).has_enqueued(10**9, is_batch=False)
