"""Health and the worker's log show a tenant's UUID instead of its hash, but never a string key."""

from __future__ import annotations

import logging
from uuid import UUID

import pytest

from django_pgjobs import tenant_number
from django_pgjobs.monitoring.status.health_report import report_health
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop

ACME = UUID("7f1c2a9e-51b0-4c57-9d55-0a8e3b6f4d21")


@pytest.mark.django_db
def test_the_log(caplog):
    for tenant in (ACME, "anna@example.com"):
        noop.using(tenant=tenant).enqueue()

    with caplog.at_level(logging.INFO, "django_pgjobs"):
        run_jobs()

    assert f"tenant={ACME} " in caplog.text
    assert f"tenant={tenant_number('anna@example.com')} " in caplog.text


@pytest.mark.django_db(transaction=True)
def test_health():
    factories.dead_job(tenant_id=tenant_number(ACME), meta={"tenant_key": f"uuid:{ACME}"})

    assert f"Affects tenant {ACME}." in " ".join(report_health()["problems"])
