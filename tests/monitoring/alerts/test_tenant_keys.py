"""An alert has a tenant's UUID instead of its hashed id, but no string key."""

from __future__ import annotations

from concurrent.futures import wait
from uuid import UUID

import pytest

from django_pgjobs import tenant_number
from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.alerts.watcher import Watcher
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.monitoring.status.named_tenants import find_hashed_tenants
from tests import factories
from tests.fixtures.workers import wait_until
from tests.monitoring.alerts.watching import received
from tests.monitoring.backlogs import running_for, site

__all__ = ["received", "site"]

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


def test_a_job_id_as_large_as_a_hash_is_not_looked_up(site):
    running_for(id=tenant_number(ADDRESS), tenant_id=tenant_number(KEY))
    symptoms = read_health_data(site, get_settings())

    assert find_hashed_tenants(symptoms.problems, symptoms) == {tenant_number(KEY)}
