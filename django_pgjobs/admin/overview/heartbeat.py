"""Tells the overview whether the alert heartbeat has been stopped on purpose.

This isn't a worker's heartbeat. It is a periodic request to ``ALERT_HEARTBEAT_URL``, where an
outside monitor raises the alarm if the requests stop. They are withheld while no channel can
deliver an alert, so that the monitor alerts the operators instead.
"""

from __future__ import annotations

import json

from django.db.models.functions import Now

from ...conf import get_settings, get_shards
from ...models.internal import AlertState
from ...monitoring.alerts.ledger import Ledger
from ...producer.options import to_aware_utc
from ..common.timeouts import with_timeout


def is_heartbeat_withheld() -> bool:
    """Return whether the heartbeat has stopped, because no channel has delivered an alert."""
    settings = get_settings()
    # Only the first database has a heartbeat.
    if not settings.alert_heartbeat_url or get_shards()[settings.database].number:
        return False
    row = with_timeout(AlertState.objects.values_list("state", Now()).first)
    if row is None:
        return False
    state, now = row
    return Ledger.from_json(json.dumps(state)).is_delivery_overdue(
        to_aware_utc(now), settings.alert_interval
    )
