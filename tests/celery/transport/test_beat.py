"""Beat's remote control, for which no worker needs to be running."""

from __future__ import annotations

import celery
import pytest

from django_pgjobs.celery.broker import control
from django_pgjobs.models.celery import CeleryBusMessage
from tests import factories
from tests.celery.transport.workers import configure, events
from tests.fixtures.workers import wait_until

from . import tasks

__all__ = ["events"]


@pytest.fixture(autouse=True)
def _outside_test_run(monkeypatch, quiet_bus):
    monkeypatch.setattr(control, "is_test_run", lambda: False)


@pytest.mark.slow
@pytest.mark.skipif(celery.VERSION < (5, 7), reason="Beat has no remote control.")
def test_beat_answers_a_ping_without_a_celery_worker(app, processes, events, tmp_path):
    configure(processes, beat_schedule_filename=str(tmp_path / "beat"))
    options = "--enable-remote-control", "--hostname=beat@shop"
    processes.start("-A", tasks.__name__, "beat", *options, module="celery")
    pong = [{"beat@shop": {"ok": "pong"}}]

    assert wait_until(lambda: app.control.ping(["beat@shop"]), "beat answers") == pong
    assert wait_until(lambda: app.control.ping(limit=1), "beat answers a ping to all") == pong


def test_a_ping_that_the_tables_can_answer_is_not_broadcast(app):
    factories.JobWorkerFactory(hostname="a")

    assert app.control.ping(["celery@a"]) == [{"celery@a": {"ok": "pong"}}]
    assert not CeleryBusMessage.objects.exists()
