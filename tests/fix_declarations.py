"""Jobs that a test declares itself."""

from __future__ import annotations

import pytest

from django_pgjobs import job
from django_pgjobs.administration.privacy.erased_tasks import SETTLE
from django_pgjobs.definitions.registry import registry


@pytest.fixture(scope="session", autouse=True)
def _discovered():
    """Discover first, or it could happen in a test that has replaced the registry's contents."""
    registry.discover()


@pytest.fixture(autouse=True)
def _without_celery_jobs_afterward():
    """Unregister the jobs of a test's Celery app, whose hook would serve the next test's app."""
    yield
    if registry.peek(SETTLE):
        for definition in registry.peek_definitions():
            if definition.is_foreign:
                registry.remove(definition)


@pytest.fixture
def declare(monkeypatch):
    """Return ``@job``. Its declarations are removed after the test."""
    monkeypatch.setattr(registry, "_definitions", dict(registry._definitions))
    monkeypatch.setattr(registry, "_schedules", dict(registry._schedules))
    return job
