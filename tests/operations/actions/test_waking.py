"""An operation that makes a job claimable wakes an idle worker of its queue."""

from __future__ import annotations

import pytest

from django_pgjobs import operations
from django_pgjobs.producer.waking import awake
from tests import factories
from tests.producer.notifications import add_worker, notified
from tests.store.rows import blocked_job


def move():
    operations.move(factories.pending_job(queue_name="other"), queue="default")


def rename():
    operations.move(blocked_job("job-pause tests.noop"), job="tests.echo")


def reschedule():
    operations.reschedule(factories.scheduled_job())


def run_again():
    operations.force_stop(factories.running_job(), run_again=True)


def resume_job():
    operations.pause_job("tests.noop")
    blocked_job("job-pause tests.noop")
    operations.resume_job("tests.noop")


@pytest.mark.parametrize("operation", [move, rename, reschedule, run_again, resume_job])
def test_an_idle_worker_is_woken(connect, operation):
    listener = connect()
    add_worker(listener, "a")
    listener.execute("LISTEN channel_a")
    awake.forget()

    operation()

    assert notified(listener) == ["channel_a"]
