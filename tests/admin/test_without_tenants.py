"""The admin mentions tenants only on a site that has some."""

from __future__ import annotations

import re

import pytest
from django.utils.html import strip_tags

from django_pgjobs.maintenance.inspector import Inspector
from tests import factories
from tests.admin.conftest import url
from tests.admin.costs import budget_of, cost_of
from tests.night import ADMIN


def has_tab(client):
    return ">Tenants</a>" in client.get(url("jobworker")).text


def test_no_page_mentions_tenants(admin_client):
    job = factories.pending_job()
    factories.dead_job(fingerprint="f1")
    paths = [
        *("", "activejob/", f"activejob/{job.pk}/change/", f"activejob/{job.pk}/priority/"),
        *("completedjob/redrive/?status=dead", "activejob/enqueue/?job=tests.noop"),
        *("jobattempt/errors/", "queueconfig/default/change/", "limit/"),
        *("cronschedule/", "activejob/?status=pending", "activejob/?status=dead&q=no"),
    ]

    for path in paths:
        html = admin_client.get(ADMIN + path).text
        text = strip_tags(html) + " ".join(re.findall('placeholder="(.*?)"', html))
        assert re.findall(r".*\btenants?\b.*", text, re.I) == [], path
    assert 'type="hidden" name="tenant_id"' in admin_client.get(url("cronschedule", "add")).text


@pytest.mark.parametrize(
    "create", ["pending_job", "completed_job", "TenantConfigFactory", "CronScheduleFactory"]
)
def test_the_first_tenant_brings_the_tab(viewer, create):
    assert not has_tab(viewer)

    getattr(factories, create)(tenant_id=7)

    assert has_tab(viewer)


def test_a_setting_brings_the_tab(viewer, settings):
    settings.PGJOBS = {"TENANT_NAMES": "django.contrib.auth.models.Group"}

    assert has_tab(viewer)


def test_a_filter_in_use_is_shown(viewer):
    assert 'name="tenant"' in viewer.get(url("activejob"), {"tenant": 7}).text


def test_maintenance_spares_the_pages_the_search(connection, admin_client):
    factories.pending_job()
    Inspector().run_once(connection, batch_size=1)
    assert not has_tab(admin_client)
    assert cost_of(admin_client, url("databasestate")).is_within(budget_of("health"))

    factories.pending_job(tenant_id=7)
    Inspector().run_once(connection, batch_size=1)

    assert has_tab(admin_client)
