"""Fixtures that choose ``PGJOBS``. Tests run with the recommended values, as new sites do."""

from __future__ import annotations

import pytest

from tests.suite_settings import VARIABLE, base_settings
from tools.recommended import RECOMMENDED


class Settings:
    """pytest-django's ``settings``, where assigning ``PGJOBS`` keeps the recommended values."""

    def __init__(self, wrapped):
        vars(self)["_wrapped"] = wrapped

    def __getattr__(self, name):
        return getattr(self._wrapped, name)

    def __setattr__(self, name, value):
        if name == "PGJOBS" and isinstance(value, dict):
            value = base_settings() | value
        setattr(self._wrapped, name, value)

    def __delattr__(self, name):
        delattr(self._wrapped, name)


@pytest.fixture
def settings(settings):
    """Return Django's settings. Changes are undone after the test."""
    return Settings(settings)


@pytest.fixture
def original_settings(monkeypatch, settings):
    """Run a test and its processes as a site that hasn't opted in to any newer default."""
    monkeypatch.setenv(VARIABLE, "original")
    settings.PGJOBS = {key: one for key, one in settings.PGJOBS.items() if key not in RECOMMENDED}
