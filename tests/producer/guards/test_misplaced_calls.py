"""A call that can't do what its caller expects names the one that can."""

from __future__ import annotations

import pytest
from asgiref.sync import async_to_sync

from django_pgjobs import schedule
from django_pgjobs.producer import web_requests
from django_pgjobs.testing import run_jobs

WAITS = {
    "wait": lambda job: job.wait(0.01),
    "async_wait": lambda job: async_to_sync(job.async_wait)(0.01),
    "follow_output": lambda job: list(job.follow_output(timeout=0.01)),
}


@pytest.mark.parametrize("wait", WAITS)
def test_a_wait_in_a_handler_warns_once(connection, declare, caplog, monkeypatch, wait):
    monkeypatch.setattr("django_pgjobs.producer.handles.following.POLL_EVERY", 0)

    @declare
    def child(): ...

    @declare(name=f"tests.calls_{wait}")
    def parent():
        WAITS[wait](later)

    later = child.using(delay=3600).enqueue()
    WAITS[wait](later)
    assert "wait_for_job" not in caplog.text
    parent.enqueue()
    parent.enqueue()
    run_jobs()
    assert caplog.text.count("wait_for_job") == 1


@pytest.mark.parametrize("where", ["request", "job"])
def test_a_schedule_warns_in_a_request_or_a_job(db, declare, caplog, where):
    @declare
    def digest():
        schedule(digest, name="digest 7", cron="@daily")

    schedule(digest, name="at import", cron="@daily")
    assert "put_schedule" not in caplog.text

    if where == "job":
        digest.enqueue()
        run_jobs()
    else:
        web_requests._reset(environ={"PATH_INFO": "/"})
        digest()
        web_requests._reset()

    assert "put_schedule" in caplog.text
