"""The buttons of a tenant's page, and its form during a pause."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from django.contrib.auth.models import Group

from django_pgjobs import operations
from django_pgjobs.models import ActiveJob, CompletedJob, TenantConfig
from django_pgjobs.operations import dependents
from django_pgjobs.operations.actions.tenant_erasure import preview_tenant
from tests import factories
from tests.admin.conftest import VIEW_ALL, url

pytestmark = pytest.mark.django_db

PAGE = url("tenantconfig", "tenant") + "?tenant=7"
FORM = {"quota_weight": 10, "priority_boost": 0}


def buttons(client, page=PAGE):
    return {str(label): link for label, link in client.get(page).context["buttons"]}


def stored():
    config = TenantConfig.objects.get()
    return config.is_paused, config.cap


def test_a_tenant_is_paused_and_resumed_from_its_page(admin_client):
    operations.change_tenant(7, cap=5)

    page = admin_client.post(
        buttons(admin_client)["Pause…"], {"until": "2h", "reason": "Unpaid."}, follow=True
    )

    assert "This tenant is paused." in page.text
    assert "The pause ends automatically" in page.text
    (hold,) = admin_client.get("/admin/django_pgjobs/").context["holds"]
    assert (hold.actor, hold.reason) == ("admin", "Unpaid.")
    page = admin_client.post(buttons(admin_client)["Resume…"], follow=True)
    assert "This tenant is paused." not in page.text
    assert stored() == (False, 5)


@pytest.mark.parametrize(
    ("page", "data", "cap"),
    [
        (url("tenantconfig", "change", 7), FORM | {"max_concurrent_jobs": 5}, 5),
        (url("tenantconfig", "change", 7), FORM | {"max_concurrent_jobs": 8}, 8),
        (url("tenantconfig", "change", 7), FORM, None),
        (url("tenantconfig", "cap") + "?tenant=7", {"max_concurrent_jobs": 8}, 8),
        (url("tenantconfig", "uncap") + "?tenant=7", {}, None),
    ],
)
def test_a_form_that_was_open_does_not_lift_a_colleagues_pause(admin_client, page, data, cap):
    operations.change_tenant(7, cap=5)
    operations.pause_tenant(7)

    assert admin_client.post(page, data).status_code == 302

    assert stored() == (True, cap)


def test_a_tenant_is_offboarded_from_its_page(admin_client):
    for tenant in (7, 8):
        factories.pending_job(tenant_id=tenant)
    link = buttons(admin_client)["Offboard…"]
    assert "Unfinished jobs: 1." in admin_client.get(link).text

    page = admin_client.post(link, {"reason": "Left."}, follow=True)

    assert "was offboarded" in page.text
    assert ActiveJob.objects.get().tenant_id == 8
    assert "Offboard…" not in buttons(admin_client, url("tenantconfig", "tenant") + "?tenant=0")


def test_a_tenant_is_erased_from_its_page(admin_client):
    for tenant in (7, 8):
        factories.completed_job(tenant_id=tenant, payload={"name": "Anna"})
    link = buttons(admin_client)["Erase…"]
    assert "Jobs: 1." in admin_client.get(link).text

    page = admin_client.post(link, {"reason": "Asked."}, follow=True)

    assert "was erased" in page.text
    assert CompletedJob.objects.get(payload={"name": "Anna"}).tenant_id == 8


def test_the_page_for_an_erasure_does_not_search_for_dependents(admin_client, monkeypatch):
    search = Mock(wraps=dependents.list_affected)
    monkeypatch.setattr(dependents, "list_affected", search)
    job = factories.pending_job(tenant_id=7)

    assert "Jobs: 1." in admin_client.get(buttons(admin_client)["Erase…"]).text

    search.assert_not_called()
    # The command shows them.
    assert preview_tenant(None, 7).cancelled == [f"#{job.pk} {job.job_name}"]
    search.assert_called_once()


def test_jobs_without_a_tenant_do_not_count_as_one():
    for tenant in (0, 7):
        factories.pending_job(tenant_id=tenant)
        factories.dead_job(tenant_id=tenant)

    for kind in (operations.UnfinishedFilter, operations.UnsuccessfulFilter):
        assert operations.preview_bulk_action(kind(all=True)).tenants == 1


def test_a_viewer_has_no_button(viewer):
    assert buttons(viewer) == {}
    assert "Add a quota" not in viewer.get(PAGE).text
    for page in ("pause", "resume", "offboard", "erase"):
        assert viewer.post(url("tenantconfig", page) + "?tenant=7").status_code == 403


def test_the_first_settings_and_a_quota_are_added_for_the_named_tenant(admin_client, settings):
    settings.PGJOBS = {"TENANT_NAMES": "auth.Group"}
    Group.objects.create(pk=7, name="Acme")
    context = admin_client.get(PAGE).context

    assert admin_client.get(context["settings_url"]).context["title"] == "Acme (7)"
    assert (
        admin_client.get(context["quota_url"]).context["adminform"].form["tenant_id"].value()
        == "7"
    )


def test_offboarding_needs_more_than_the_permission_to_change_settings(client_of):
    settings = ("add_tenantconfig", "change_tenantconfig", "delete_tenantconfig")
    client = client_of(*VIEW_ALL, *settings, "cancel_job")

    assert list(buttons(client)) == ["Pause…", "Change cap…"]
