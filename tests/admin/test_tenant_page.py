"""What happened to a customer: finding a tenant, its page, and what its jobs link to."""

from __future__ import annotations

import pytest
from django.contrib.auth.models import Group

from django_pgjobs import operations
from django_pgjobs.admin import tenant_pages
from django_pgjobs.admin.common import timeouts
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import Quota
from django_pgjobs.operations import tenant_names
from tests import factories
from tests.admin.conftest import noop, url
from tests.admin.navigation import next_of, page_of
from tests.night import ADMIN

pytestmark = pytest.mark.django_db


def group_names(ids):
    return Group.objects.in_bulk(ids)


@pytest.fixture(autouse=True)
def _names(settings, monkeypatch):
    """Use groups as the project's tenant model."""
    monkeypatch.setattr(timeouts, "STATEMENT_TIMEOUT", "0")
    settings.PGJOBS = {"TENANT_NAMES": "django.contrib.auth.models.Group"}
    Group.objects.bulk_create([Group(7, "Vinyl <Shop>"), Group(70, "Tea Shop")])


@pytest.fixture
def marks():
    """Give two tenants a row in each section. Return what the first one's rows say."""
    factories.LimitFactory(name="api")
    for tenant, word in ((7, "own"), (70, "foreign")):
        factories.dead_job(tenant_id=tenant, job_name=f"{word}dead", error_message=f"{word}secret")
        factories.failed_job(tenant_id=tenant, job_name=f"{word}retrying")
        event = {"type": f"{word}event", "host": f"{word}host"}
        factories.completed_job(
            tenant_id=tenant, job_name="django_pgjobs.outbox.send", payload=event
        )
        factories.CronScheduleFactory(tenant_id=tenant, name=f"{word}schedule")
        factories.ActiveJobFactory(
            status="blocked", held_by=f"limit api/tenant {tenant},{word}key"
        )
        Quota.objects.create(tenant_id=tenant, queue_name=f"{word}quota", max_backlog=1)
    return {"dead", "secret", "retrying", "event", "host", "schedule", "key", "quota"}


def seen(client, marks):
    text = client.get(page_of(7)).text
    assert "Vinyl &lt;Shop&gt; (7)" in text
    assert "foreign" not in text
    return {mark for mark in marks if f"own{mark}" in text}


def test_the_page_shows_only_its_tenant(operator, marks):
    # Failures and events stay in view behind newer jobs.
    factories.pending_jobs(10, tenant_id=7)

    assert seen(operator, marks) == marks
    assert url("tenantconfig", "add") in operator.get(page_of(7)).text


def test_each_section_needs_its_permission(client_of, viewer, marks):
    assert seen(client_of("view_tenantconfig"), marks) == set()
    assert seen(client_of("view_tenantconfig", "view_completedjob"), marks) == {"dead"}
    assert seen(viewer, marks) == marks - {"secret", "event", "host"}
    assert url("tenantconfig", "add") not in viewer.get(page_of(7)).text


def test_the_page_and_the_search_need_the_permission_to_view_tenants(client_of):
    client = client_of("view_activejob")
    factories.pending_job(tenant_id=7)

    assert client.get(page_of(7)).status_code == 403
    assert client.get(url("tenantconfig"), {"q": "shop"}).status_code == 403
    assert f"{url('activejob')}?tenant=7" in client.get(url("activejob")).text


def test_a_limited_user_finds_no_other_tenant(operator, settings, marks):
    settings.PGJOBS = settings.PGJOBS | {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}

    assert seen(operator, marks) == marks - {"key"}
    assert operator.get(page_of(70)).status_code == 404
    for text in ("", "tea", "70"):
        for model in ("tenantconfig", "cronschedule"):
            response = operator.get(url(model), {"q": text})
            assert response.status_code == 200
            assert "Tea Shop" not in response.text


@pytest.mark.parametrize(
    "create",
    [
        factories.completed_job,
        factories.scheduled_job,
        factories.CronScheduleFactory,
        factories.TenantConfigFactory,
    ],
)
def test_a_tenant_is_found_by_name_or_id(viewer, settings, create):
    settings.PGJOBS = {"TENANT_NAMES": f"{__name__}.group_names"}
    create(tenant_id=7)
    create(tenant_id=70)

    for text in ("shop VINYL", "7", "customer 7"):
        assert viewer.get(url("tenantconfig"), {"q": text}).url == page_of(7)
    assert len(viewer.get(url("tenantconfig"), {"q": "shop"}).context["rows"]) == 2


def test_a_tenant_of_the_model_is_found_without_any_jobs(viewer):
    assert viewer.get(url("tenantconfig"), {"q": "tea"}).url == page_of(70)


def test_a_search_ignores_accents_and_the_shape_of_quotes(viewer):
    Group.objects.bulk_create([Group(1, "O'Neil Air"), Group(2, "L\u2019Été"), Group(3, '"Zed"')])

    for text, tenant in (("O\u2019Neil Air", 1), ("l'ete", 2), ("néil", 1), ("„Zed“", 3)):
        assert viewer.get(url("tenantconfig"), {"q": text}).get("Location") == page_of(tenant)


def test_a_search_among_many_tenants_can_be_continued(viewer, settings, monkeypatch):
    settings.PGJOBS = {"TENANT_NAMES": f"{__name__}.group_names"}
    monkeypatch.setattr(tenant_pages, "SEARCHED_AT_MOST", 2)
    monkeypatch.setattr(tenant_names, "_TENANTS_PER_STATEMENT", 1)
    for tenant in (1, 7, 70):
        factories.completed_job(tenant_id=tenant)

    first = viewer.get(url("tenantconfig"), {"q": "shop"})
    rows = first.context["rows"] + viewer.get(next_of(first)).context["rows"]

    assert [row[0] for row in rows] == [7, 70]


def test_a_search_without_names_says_which_setting_adds_them(viewer, settings):
    settings.PGJOBS = {}

    assert "TENANT_NAMES" in viewer.get(url("tenantconfig"), {"q": "vinyl"}).text


def test_a_job_search_for_a_name_leads_to_the_tenants(viewer):
    for text in ("vinyl", "customer+7"):
        assert f"{url('tenantconfig')}?q={text}" in viewer.get(f"{url('activejob')}?q={text}").text


def test_schedules_show_their_tenant_and_are_found_by_its_name(viewer):
    for tenant in (7, 70):
        factories.CronScheduleFactory(name="report", tenant_id=tenant)

    found = viewer.get(url("cronschedule"), {"q": "tea"})

    assert len(found.context["schedules"]) == 1
    for response in (found, viewer.get(ADMIN)):
        assert f'{page_of(70)}">Tea Shop (70)' in response.text


def test_a_job_links_to_its_schedule(viewer, client_of):
    factories.CronScheduleFactory(name="report", tenant_id=7)
    schedule = factories.CronScheduleFactory(name="report", tenant_id=70)
    path = url("activejob", "change", operations.run_schedule(schedule.pk))
    link = url("cronschedule", "change", schedule.pk)

    assert link in viewer.get(path).text
    assert link not in client_of("view_activejob").get(path).text


@pytest.mark.parametrize("size", [20_000, 100])
def test_a_webhook_shows_its_type_and_host(operator, size):
    event = {"data": list(range(size)), "type": "orders.placed", "host": "a.example"}
    factories.pending_job(job_name="django_pgjobs.outbox.send", payload=event)

    (row,) = operator.get(url("activejob")).context["rows"]

    assert "type='orders.placed' host='a.example'" in row


@pytest.mark.parametrize(
    ("own", "create", "expected"),
    [
        (None, factories.completed_job, 'set PGJOBS["KEEP_LOGS"] = "all"'),
        ("none", factories.dead_job, 'set @job(keep_logs="all")'),
        (None, factories.dead_job, "LOGGING"),
    ],
)
def test_a_job_without_a_log_names_the_setting(
    operator, viewer, settings, *, own, create, expected
):
    settings.PGJOBS = {"KEEP_LOGS": "failed"}
    registry.add(JobDefinition(name="tests.quiet", function=noop, keep_logs=own))
    path = url("completedjob", "change", create(job_name="tests.quiet").pk)
    logged = url("completedjob", "change", factories.completed_job(log="Sent.").pk)

    assert expected.replace('"', "&quot;") in operator.get(path).text
    assert not viewer.get(path).context["log_note"]
    assert not operator.get(logged).context["log_note"]
