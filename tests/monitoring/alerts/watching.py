"""The times at which problems are checked, and the alerts that result."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs import signals
from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.alerts.ledger import Ledger
from django_pgjobs.monitoring.alerts.watcher import ongoing_keys, problems_to_alert
from django_pgjobs.monitoring.status import health
from tests import factories
from tests.monitoring.backlogs import SECOND

START = datetime(2027, 1, 4, tzinfo=UTC)
INTERVAL = timedelta(seconds=10)


def alerts_within(seconds, connection, ledger=None, start=None):
    """Return the alerts that are sent if nothing changes for that long."""
    symptoms, ledger = health.read_health_data(connection, get_settings()), ledger or Ledger()
    # The checks of the server also see the sessions of other tests.
    problems = [
        one for one in problems_to_alert(symptoms) if one.kind != "database" or "partit" in one.key
    ]
    start, ongoing = start or factories.server_now(), ongoing_keys(symptoms)
    return [
        alert
        for at in range(0, seconds + 1, 10)
        for alert in ledger.tracker.note(
            problems, ongoing, now=start + at * SECOND, interval=10 * SECOND, database="default"
        )
    ]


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
