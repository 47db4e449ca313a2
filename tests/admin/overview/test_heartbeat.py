"""The overview says when the heartbeat has stopped because alerts aren't delivered."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest

from django_pgjobs.models.internal import AlertState
from django_pgjobs.monitoring.alerts.ledger import Ledger
from tests.monitoring.backlogs import ago
from tests.night import ADMIN

pytestmark = pytest.mark.django_db

#: No test requests it.
MONITOR = {"ALERT_HEARTBEAT_URL": "https://monitor.example/ping"}


@pytest.mark.parametrize(
    ("values", "minutes", "is_shown"),
    [(MONITOR, 6, True), (MONITOR, 4, False), (MONITOR, None, False), ({}, 6, False)],
)
def test_it_is_shown_only_while_it_is_withheld(admin_client, settings, values, minutes, is_shown):
    settings.PGJOBS = values
    ledger = Ledger(unheard_at=minutes and ago(timedelta(minutes=minutes)))
    AlertState.objects.create(
        id=1, watcher_id="x", expires_at=ago(), state=json.loads(ledger.to_json())
    )

    for settings.USE_TZ in (False, True):
        assert ("pgjobs_test_alert" in admin_client.get(ADMIN).text) is is_shown
