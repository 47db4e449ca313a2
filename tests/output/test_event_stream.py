"""The events of ``output_stream``. test_deployments.py sends them through real servers."""

from __future__ import annotations

import json
import threading

import pytest
from asgiref.sync import async_to_sync
from django.db import connection

from django_pgjobs import Batch, views
from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.handles import following
from django_pgjobs.testing import run_jobs
from tests.fixtures.workers import wait_until

from .jobs import says

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("tables")]


def fields(event):
    return dict(line.split(": ", 1) for line in event.decode().strip().split("\n"))


def test_text_cannot_forge_an_event_and_the_last_one_ends_the_reconnects(rf):
    text = "a\n\nid: 7\r\ndata: 🙂"
    job = says.enqueue(words=[text])
    run_jobs()

    (event,) = map(fields, views.output_stream(rf.get("/"), job))

    assert json.loads(event["data"])["text"] == text
    again = rf.get("/", headers={"Last-Event-ID": event["id"]})
    assert views.output_stream(again, job).status_code == 204


def test_a_missing_job_is_gone(rf, async_rf):
    async def read(job):
        return [one async for one in views.output_stream(async_rf.get("/"), job)]

    for job in (10**15, "seven", None):
        events = [*views.output_stream(rf.get("/"), job), *async_to_sync(read)(job)]
        assert [fields(one)["event"] for one in events] == ["gone"] * 2


def test_bad_arguments_raise_in_the_view(rf):
    with pytest.raises(TypeError, match="batch"):
        views.output_stream(rf.get("/"), Batch(1))
    with pytest.raises(ValueError, match="soon"):
        views.output_stream(rf.get("/"), 1, timeout="soon")


def test_a_silent_stream_is_kept_alive_and_its_thread_holds_no_connection(rf, monkeypatch):
    monkeypatch.setattr(following, "_YIELD_AT_LEAST_EVERY", 0)
    request = rf.get("/", **{"wsgi.multithread": True})
    events = iter(views.output_stream(request, says.enqueue(words=[])))

    for _ in range(3):
        assert json.loads(fields(next(events))["data"])["text"] == ""
        assert connection.connection is None
    wait_until(lambda: "pgjobs-output" not in str(threading.enumerate()), "the poller ends")


def test_a_follower_yields_a_change_of_status():
    outputs = says.enqueue(words=[]).follow_output(timeout=10)
    next(outputs)

    ActiveJob.objects.update(status="retryable")

    assert next(outputs).status == "retryable"
