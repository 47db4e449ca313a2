"""Look for quotas as a process in production does, on a clock that the test moves."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from django_pgjobs.producer.guards import quotas


@pytest.fixture
def production_lookups(monkeypatch):
    """Return the clock, whose attribute ``now`` is in seconds."""
    clock = SimpleNamespace(now=1_000.0)
    monkeypatch.setattr(quotas, "is_test_run", lambda: False)
    monkeypatch.setattr(quotas, "monotonic", lambda: clock.now)
    monkeypatch.setattr(quotas, "_lookups", {})
    return clock
