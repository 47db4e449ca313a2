from __future__ import annotations

import pytest

from django_pgjobs.celery.definitions import register
from django_pgjobs.definitions.registry import registry

from . import tasks


@pytest.fixture(autouse=True)
def app(declare, settings):
    """Make the app of tasks.py the project's. Its jobs are unregistered after the test."""
    settings.PGJOBS = {"CELERY_APP": f"{tasks.__name__}.app"}
    register(tasks.app, registry, list(tasks.app.tasks))
    tasks.events.clear()
    return tasks.app
