"""The Workers page, after the only worker has been killed with a job in flight."""

from __future__ import annotations

from datetime import timedelta

import pytest
from playwright.sync_api import expect

from django_pgjobs.models.internal import MaintenanceLeader
from tests import factories
from tests.acceptance.jobs import gated
from tests.admin.conftest import url
from tests.fixtures.browser import check_accessibility
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive


def test_the_page_says_that_nothing_recovers_the_jobs(visitor, processes, settings, tmp_path):
    settings.PGJOBS = {**settings.PGJOBS, "HEARTBEAT_INTERVAL": timedelta(seconds=1)}
    job = gated.enqueue(str(tmp_path / "never"))
    worker = processes.worker()
    processes.wait_for_start(job.id)
    wait_until(MaintenanceLeader.objects.exists, "the worker stands in for maintenance")
    page = visitor.open(url("jobworker"))
    expect(page.locator("#workers")).to_contain_text("The maintenance process is running")

    worker.kill()
    # Skip the rest of its term.
    MaintenanceLeader.objects.update(expires_at=factories.server_now())

    problems = page.locator("#silent")
    expect(problems).to_contain_text("The leases expired")
    expect(problems).to_contain_text("The maintenance process is not running")
    check_accessibility(page)
    page.get_by_role("link", name=f":{worker.pid}").click()
    page.get_by_role("link", name="Recover jobs now").click()
    page.get_by_role("button", name="Recover jobs").click()
    expect(page.get_by_text("recovered until the maintenance process runs")).to_be_visible()
    expect(problems).to_contain_text("holds 1 job")
