"""Fixtures for the tests of copies, which a test run usually doesn't look for."""

from __future__ import annotations

import pytest
from django.test.utils import _TestState


@pytest.fixture
def outside_tests(monkeypatch):
    """Make this process behave as if no test runner had started it."""
    monkeypatch.delattr(_TestState, "saved_data")
