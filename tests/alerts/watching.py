"""The times at which problems are checked, and the alerts that result."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs import signals

START = datetime(2027, 1, 4, tzinfo=UTC)
INTERVAL = timedelta(seconds=10)


@pytest.fixture
def received():
    alerts = []

    def receive(alert, **kwargs):
        alerts.append(alert)

    for signal in (signals.problem_started, signals.problem_ended):
        signal.connect(receive)
    yield alerts
    for signal in (signals.problem_started, signals.problem_ended):
        signal.disconnect(receive)
