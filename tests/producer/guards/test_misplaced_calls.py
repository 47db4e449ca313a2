"""A call that can't do what its caller expects names the one that can."""

from __future__ import annotations

import sys
from importlib import import_module

import pytest
from asgiref.sync import async_to_sync

from django_pgjobs import schedule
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


def test_a_schedule_warns_unless_an_import_declares_it(declare, caplog, tmp_path, monkeypatch):
    (tmp_path / "digests.py").write_text(
        "from django_pgjobs import job, schedule\n"
        "@job\ndef digest(): ...\n"
        "def add(): schedule(digest, cron='@daily')\n"
        "add()\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    digest = import_module("digests").digest
    del sys.modules["digests"]
    assert "put_schedule" not in caplog.text
    schedule(digest, name="digest 7", cron="@daily")
    assert "put_schedule" in caplog.text
