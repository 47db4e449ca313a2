"""A tenant whose id is a hash is shown by its name, or else by its key."""

from __future__ import annotations

import re
from uuid import UUID

import pytest
from django.utils.html import strip_tags

from django_pgjobs import tenant_number
from django_pgjobs.observability.tenant_names import with_labels
from tests import factories
from tests.admin.conftest import VIEW_ALL, url
from tests.admin.costs import cost_of
from tests.admin.navigation import page_of
from tests.night import ADMIN
from tests.observability.findings import output_of

pytestmark = pytest.mark.django_db

KEY = UUID("0f8fad5b-d9cb-469f-a165-70867728950e")
HASH = tenant_number(KEY)
OWN = {"tenant_id": HASH, "meta": {"tenant_key": f"uuid:{KEY}"}}


def names(ids):
    return {HASH: "Tea Shop"}


def shown(client, path):
    """Return the text of a page, without its links and its internals."""
    response = client.get(path)
    assert response.status_code == 200
    return strip_tags(response.text)


@pytest.fixture(params=[str(KEY), "Tea Shop"], ids=["key", "name"])
def label(request, settings):
    settings.PGJOBS = {"TENANT_NAMES": f"{__name__}.names"} if request.param == "Tea Shop" else {}
    return request.param


def blocked(gate):
    return factories.ActiveJobFactory(status="blocked", held_by=gate, **OWN)


def test_titles_and_job_rows_have_no_hash(viewer, label):
    job = blocked(f"limit api/tenant {HASH}")
    blocked(f"group {HASH}/orders")
    factories.dead_job(**OWN)
    factories.pending_job(**OWN)
    factories.TenantConfigFactory(tenant_id=HASH)

    for path in (
        *(url("activejob") + query for query in ("", "?status=blocked", "?status=dead")),
        url("activejob", "change", job.pk),
        url("queueconfig", "change", "default"),
        url("tenantconfig"),
        page_of(HASH),
    ):
        text = shown(viewer, path)
        assert (label in text, str(HASH) in text) == (True, False), path


def test_a_form_and_a_breaker_have_the_tenant_in_their_titles(viewer, label):
    factories.completed_job(**OWN)
    factories.TenantConfigFactory(tenant_id=HASH)
    breaker = factories.BreakerFactory(name=f"api/tenant {HASH}")

    for path in (url("tenantconfig", "change", HASH), url("breaker", "change", breaker.pk)):
        assert label in re.search("<h1.*?</h1>", viewer.get(path).text)[0], path


def test_commands_print_no_hash(label):
    job = blocked(f"limit api/tenant {HASH}")

    for command in (["pgjobs_why", job.pk], ["pgjobs_list"]):
        text = output_of(*command)
        assert (label in text, str(HASH) in text) == (True, False), command
    assert f"tenant: {label}\n" in output_of("pgjobs_show", job.pk)


def test_a_schedule_has_its_key_too(viewer, connection):
    factories.CronScheduleFactory(tenant_id=HASH)
    connection.execute("UPDATE cron_schedules SET tenant_key = %s", [f"uuid:{KEY}"])

    for path in (ADMIN, url("cronschedule"), page_of(HASH)):
        assert str(KEY) in shown(viewer, path), path
    assert str(KEY) in output_of("pgjobs_schedules")


def test_a_string_key_needs_the_permission_to_view_payloads(viewer, client_of):
    tenant = tenant_number("anna@example.com")
    job = factories.pending_job(tenant_id=tenant, meta={"tenant_key": "text:anna@example.com"})
    trusted = client_of(*VIEW_ALL, "view_payload")

    for path in (
        *(url("activejob"), url("activejob", "change", job.pk)),
        *(url("tenantconfig"), page_of(tenant), url("queueconfig", "change", "default")),
    ):
        assert "anna@" not in viewer.get(path).text, path
        assert "anna@" in shown(trusted, path), path


def test_the_string_key_of_a_schedule_or_a_breaker_needs_it_too(viewer, client_of, connection):
    tenant = tenant_number("anna@example.com")
    factories.CronScheduleFactory(tenant_id=tenant)
    connection.execute("UPDATE cron_schedules SET tenant_key = 'text:anna@example.com'")
    breaker = factories.BreakerFactory(name=f"api/tenant {tenant}")
    trusted = client_of(*VIEW_ALL, "view_payload")

    for path in (ADMIN, url("cronschedule"), url("breaker", "change", breaker.pk)):
        assert "anna@" not in viewer.get(path).text, path
        assert "anna@" in shown(trusted, path), path


@pytest.mark.parametrize("meta", [None, {"tenant_key": f"uuid:{UUID(int=1)}"}])
def test_without_its_own_key_a_tenant_keeps_its_id(viewer, meta):
    factories.pending_job(tenant_id=HASH, meta=meta)

    assert str(HASH) in shown(viewer, url("activejob"))
    assert f"Tenant {HASH}" in shown(viewer, page_of(HASH))


def test_keys_cost_one_query_and_integer_tenants_none(viewer):
    def count_lookups(path):
        return sum("'tenant_key'" in text for text, _time in cost_of(viewer, path).statements)

    factories.pending_job(tenant_id=7)
    assert (count_lookups(url("activejob")), count_lookups(page_of(7))) == (0, 0)

    job = blocked(f"limit api/tenant {HASH}")
    for path in (url("activejob"), url("activejob", "change", job.pk), page_of(HASH)):
        assert count_lookups(path) == 1, path


def test_a_command_to_copy_keeps_the_id():
    text = f"limit api/tenant {HASH}: --tenant {HASH} or --tenant={HASH}"

    assert with_labels(text, names([])) == text.replace(str(HASH), "Tea Shop", 1)
