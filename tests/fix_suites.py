"""Fixtures for the samples of the generated suites."""

from __future__ import annotations

import pytest

from tests.suite_settings import VARIABLE


@pytest.fixture
def original_settings(monkeypatch):
    """Run a suite without the recommended settings, as a site that hasn't opted in."""
    monkeypatch.setenv(VARIABLE, "original")
