"""An alert has a tenant's UUID instead of its hashed id, but no string key."""

from __future__ import annotations

from concurrent.futures import wait
from uuid import UUID

import pytest

from django_pgjobs import tenant_number
from django_pgjobs.alerts.watcher import Watcher
from django_pgjobs.conf import get_settings
from tests import factories
from tests.alerts.watching import received
from tests.fixtures.workers import wait_until

__all__ = ["received"]

KEY = UUID("0f8fad5b-d9cb-469f-a165-70867728950e")
ADDRESS = "anna@example.com"


@pytest.mark.parametrize(
    ("tenant", "stored", "label"),
    [
        (tenant_number(KEY), f"uuid:{KEY}", KEY),
        (tenant_number(ADDRESS), f"text:{ADDRESS}", tenant_number(ADDRESS)),
        (7, None, 7),
    ],
    ids=["uuid", "string", "integer"],
)
def test_an_alert_names_its_tenant(connection, settings, received, *, tenant, stored, label):
    settings.PGJOBS = {"ALERT_INTERVAL": 0.1}
    factories.dead_job(tenant_id=tenant, meta={"tenant_key": stored})
    watcher = Watcher(get_settings())

    def find_alerts():
        watcher.step()
        wait([one.call for one in watcher._senders.values() if one.call])
        return [alert for alert in received if alert.kind == "dead_jobs"]

    try:
        wait_until(find_alerts, "the alert is sent")
        (alert,) = find_alerts()
    finally:
        watcher.resign()

    assert f"Affects tenant {label}." in alert.detail
