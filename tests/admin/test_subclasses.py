"""What a project's subclass forbids or leaves out also applies to the overview's buttons."""

from __future__ import annotations

from types import ModuleType

import pytest
from django.contrib import admin
from django.urls import path

from django_pgjobs import Limit, models
from django_pgjobs.operations import change_limit
from tests import factories
from tests.monitoring.backlogs import blocked
from tests.night import ADMIN

pytestmark = pytest.mark.django_db


@pytest.fixture
def subclass(settings):
    """Return a function that serves a site on which one model's admin has other attributes."""

    def subclass(model, **attributes):
        site = admin.AdminSite(name="support")
        for other in filter(admin.site.is_registered, model._meta.app_config.get_models()):
            options = attributes if other is model else {}
            site.register(other, type(admin.site.get_model_admin(other)), **options)
        urls = ModuleType("urls")
        urls.urlpatterns = [path("admin/", site.urls)]
        settings.ROOT_URLCONF = urls

    return subclass


def never(self, request, obj=None):
    return False


def except_tenant_7(self, request, obj=None):
    return obj is None or obj.pk != 7


def without_tenant_7(self, request):
    return models.TenantConfig.objects.exclude(pk=7)


def caps():
    return dict(models.TenantConfig.objects.values_list("pk", "max_concurrent_jobs"))


def post_cap(client, tenant, page="cap"):
    return client.post(f"{ADMIN}tenantconfig/{page}/?tenant={tenant}", {"max_concurrent_jobs": 5})


@pytest.mark.parametrize(
    "attributes",
    [
        {"has_change_permission": never},
        {"has_change_permission": except_tenant_7},
        {"get_queryset": without_tenant_7},
        {"get_readonly_fields": lambda self, request, obj=None: ["max_concurrent_jobs"]},
        {"fields": ["tenant_id", "quota_weight"]},
    ],
)
def test_a_cap_that_the_form_cannot_change_stays(subclass, operator, attributes):
    subclass(models.TenantConfig, **attributes)
    factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=0)

    for page in ("cap", "uncap", "resume", "offboard"):
        post_cap(operator, 7, page)
        assert caps() == {7: 0}


def test_a_tenant_that_the_form_cannot_add_gets_no_cap(subclass, operator):
    subclass(models.TenantConfig, has_add_permission=never)

    post_cap(operator, 7)

    assert caps() == {}


def test_the_tenants_that_a_subclass_allows_can_be_capped(subclass, operator):
    subclass(
        models.TenantConfig,
        has_change_permission=except_tenant_7,
        get_queryset=without_tenant_7,
        fieldsets=[(None, {"fields": [("tenant_id", "max_concurrent_jobs")]})],
    )
    factories.TenantConfigFactory(tenant_id=8, max_concurrent_jobs=1)

    for tenant in (8, 9):
        post_cap(operator, tenant)

    assert caps() == {8: 5, 9: 5}


@pytest.mark.parametrize(
    ("model", "page"),
    [
        (models.TenantConfig, "resume"),
        (models.Limit, "resume"),
        (models.CompletedJob, "purge"),
    ],
)
@pytest.mark.parametrize("has_page", [False, True])
def test_a_button_needs_its_page(subclass, admin_client, declare, *, model, page, has_page):
    pages = dict(admin.site.get_model_admin(model).pages)
    if not has_page:
        pages.pop(page, None)
    subclass(model, pages=pages)

    @declare(limits=Limit("crm", per_day=50))
    def sync():
        pass

    change_limit("crm", concurrency=0)
    blocked("limit crm")
    factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=0)
    factories.dead_job(fingerprint="f1")

    overview = admin_client.get(ADMIN).text

    assert (f"/{model._meta.model_name}/{page}/" in overview) == has_page
    assert "/completedjob/redrive/" in overview
