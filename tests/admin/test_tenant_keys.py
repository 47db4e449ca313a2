"""A tenant whose id is a hash is shown by its name, or else by its key."""

from __future__ import annotations

import re
from uuid import UUID

import pytest
from django.contrib import admin
from django.utils.html import strip_tags

from django_pgjobs import tenant_number
from django_pgjobs.admin.quotas import QuotaAdmin
from django_pgjobs.conf import get_settings
from django_pgjobs.models import JobWorker, Quota
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.operations.tenant_names import replace_hashed_ids
from tests import factories
from tests.admin.conftest import VIEW_ALL, url
from tests.admin.costs import cost_of
from tests.admin.navigation import page_of
from tests.monitoring.backlogs import SECOND, ago, running_for, site
from tests.monitoring.findings import output_of
from tests.night import ADMIN

__all__ = ["site"]

pytestmark = pytest.mark.django_db

KEY = UUID("0f8fad5b-d9cb-469f-a165-70867728950e")
HASH = tenant_number(KEY)
OWN = {"tenant_id": HASH, "meta": {"tenant_key": f"uuid:{KEY}"}}


def names(ids):
    return {HASH: "Tea Shop"}


def only_seven(user):
    return [7]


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


def test_problems_breakers_quotas_and_audit_entries_have_no_hash(admin_client, label):
    factories.dead_job(**OWN)
    factories.BreakerFactory(name="api")
    breaker = factories.BreakerFactory(name=f"api/tenant {HASH}", keyed_by="api", state="open")
    quota = Quota.objects.create(tenant_id=HASH, max_backlog=5)
    entry = factories.AuditEntryFactory(act="change tenant", subject=str(HASH))

    for path in (
        ADMIN,
        *(
            url("breaker"),
            f"{url('breaker')}?q={KEY}",
            f"{url('breaker', 'close')}?id={breaker.pk}",
        ),
        *(
            url("auditentry"),
            f"{url('auditentry')}?q={KEY}",
            url("auditentry", "change", entry.pk),
        ),
        url("quota"),
    ):
        text = shown(admin_client, path)
        assert (label in text, str(HASH) in text) == (True, False), path
    assert f"tenant {label}" in shown(admin_client, url("quota", "change", quota.pk))


def test_a_remedy_has_the_key_and_its_button_the_id(admin_client, site, label):
    JobWorker.objects.update(concurrency=4)
    for _ in range(4):
        running_for(SECOND, **OWN)
    factories.pending_job(scheduled_at=ago())

    page = admin_client.get(ADMIN).text

    assert f"cap tenant {label}" in page
    assert f"cap/?tenant={HASH}" in page


def test_a_job_id_as_large_as_a_hash_is_no_tenant(admin_client, site, label):
    running_for(id=HASH)
    factories.AuditEntryFactory(act="clone job", subject=str(HASH))
    factories.completed_job(**OWN)

    assert f"pgjobs_cancel --force {HASH}" in shown(admin_client, ADMIN)
    assert f"cloned job {HASH}" in shown(admin_client, url("auditentry"))


def test_a_subclass_may_link_the_first_column_of_quotas(rf):
    class Linked(QuotaAdmin):
        list_display_links = ("__str__", "max_backlog")

    page, request = Linked(Quota, admin.site), rf.get("/")
    columns = page.get_list_display(request)

    assert page.check() == []
    assert list(page.get_list_display_links(request, columns)) == [columns[0], "max_backlog"]


def test_json_keeps_the_id(connection):
    factories.dead_job(**OWN)

    assert f"Affects tenant {HASH}." in str(read_health(connection, get_settings()).as_dict())


def test_a_text_reveals_no_key_of_another_tenant(client_of, settings):
    settings.PGJOBS = {"OPERATOR_TENANTS": f"{__name__}.only_seven"}
    factories.dead_job(**OWN)
    factories.AuditEntryFactory(act="write schedule", subject=f"tenant {HASH}", tenants=[7])

    text = shown(client_of(*VIEW_ALL), url("auditentry"))

    assert (str(KEY) in text, str(HASH) in text) == (False, True)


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


def test_the_key_costs_a_jobs_page_no_query(viewer):
    plain, hashed = (
        cost_of(viewer, url("activejob", "change", factories.running_job(**fields).pk))
        for fields in ({"tenant_id": 7}, OWN)
    )

    assert len(hashed.statements) == len(plain.statements)


def test_problems_and_holds_share_the_query_for_keys(viewer):
    factories.dead_job(**OWN)
    factories.TenantConfigFactory(tenant_id=tenant_number("acme"), max_concurrent_jobs=0)

    statements = cost_of(viewer, ADMIN).statements

    assert sum("AS stored" in text for text, _time in statements) == 1


def test_a_command_to_copy_keeps_the_id():
    text = f"limit api/tenant {HASH}: --tenant {HASH} or --tenant={HASH}"

    assert replace_hashed_ids(text, names([])) == text.replace(str(HASH), "Tea Shop", 1)
