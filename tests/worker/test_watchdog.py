"""Death of a worker's threads."""

from __future__ import annotations

import logging
import threading
from contextvars import ContextVar

import pytest

from django_pgjobs.worker.watchdog import VitalThread, on_thread_death
from tests.worker.in_process import die


def leave():
    raise SystemExit


@pytest.mark.parametrize("target", [die, leave])
def test_the_death_of_a_vital_thread_is_noted_and_logged(caplog, target):
    deaths = []
    with on_thread_death(lambda: deaths.append(True)):
        thread = VitalThread(target, name="pgjobs-test")
        thread.start()
        thread.join()

    assert deaths == [True]
    (record,) = caplog.records
    assert record.levelno == logging.CRITICAL
    assert "thread=pgjobs-test" in record.getMessage()
    assert record.exc_info is not None


def test_a_vital_thread_inherits_no_context_variables():
    """Only free-threaded Python, or ``-X thread_inherit_context=1``, would pass them on."""
    tenant, seen = ContextVar("tenant", default=None), []
    tenant.set(7)
    thread = VitalThread(lambda: seen.append(tenant.get()), name="pgjobs-test")
    thread.start()
    thread.join()

    assert seen == [None]


def test_without_a_worker_the_error_of_a_thread_propagates(monkeypatch):
    heard = []
    monkeypatch.setattr(threading, "excepthook", lambda death: heard.append(death.thread))
    with on_thread_death(lambda: None):
        pass

    thread = VitalThread(die, name="pgjobs-test")
    thread.start()
    thread.join()

    assert heard == [thread]
