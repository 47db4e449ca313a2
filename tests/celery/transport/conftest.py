from __future__ import annotations

import threading

import pytest

from django_pgjobs.celery.broker import bus
from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.registry import registry
from tests.fixtures.workers import wait_until

from . import tasks


@pytest.fixture(autouse=True)
def app(declare, settings):
    """Make the app of tasks.py the project's. Its jobs are unregistered after the test."""
    settings.PGJOBS = {"CELERY_APP": f"{tasks.__name__}.app"}
    register(tasks.app, registry, list(tasks.app.tasks))
    tasks.events.clear()
    return tasks.app


@pytest.fixture
def quiet_bus(tables, monkeypatch):
    """Let the threads of the bus end with the test."""
    monkeypatch.setattr(bus, "_LINGER", 0)
    monkeypatch.setattr(bus, "_POLL_EVERY", 0.05)
    yield
    wait_until(
        lambda: all(one.name != "pgjobs-bus" for one in threading.enumerate()), "the threads end"
    )
