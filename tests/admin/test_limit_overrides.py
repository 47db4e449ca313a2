"""Operators see and change the override of one tenant or key."""

from __future__ import annotations

import re
from datetime import timedelta
from html import unescape

import pytest
from django.contrib.auth.models import Group
from django.utils import timezone

from django_pgjobs import Limit, models
from django_pgjobs.exceptions import PermissionRequired
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.monitoring import health
from django_pgjobs.operations import change_limit
from django_pgjobs.testing import run_jobs

from .conftest import url


def only_acme(user):
    return [7]


@pytest.fixture
def sync(db, declare, settings):
    settings.PGJOBS = {**settings.PGJOBS, "TENANT_NAMES": "django.contrib.auth.models.Group"}
    Group.objects.create(pk=7, name="Acme")

    @declare(limits=Limit("crm", per_day=1, per_tenant=True, by=["account", "region"]))
    def sync(account=1, region="eu"): ...

    change_limit("crm", per_period=None)
    return sync


@pytest.fixture
def manager(client_of):
    return client_of("view_limit", "change_limit", "view_activejob")


def form_url(query=""):
    return f"{url('limit', 'override')}?name=crm{query}"


def overrides():
    return list(LimitOverride.objects.values_list())


def test_change_on_a_tenants_row_changes_only_that_tenant(sync, manager):
    change_limit("crm", tenant=7, per_period=5)
    listed = manager.get(url("limit")).text
    link = unescape(re.search(r'href="([^"]*/override/[^"]*)"', listed)[1])
    page = manager.get(link)
    assert "tenant Acme (7)" in listed
    assert "0 of 5" in listed
    assert "only for tenant Acme (7)" in page.text
    assert page.context["form"]["per_period"].value() == 5
    assert "has an override too" not in page.text
    assert "has an override too" in manager.get(f"{link},1").text

    manager.post(link, {"concurrency": 0, "per_period": 5, "reason": "Unpaid."})

    assert overrides() == [("limit crm/tenant 7", 0, 5)]
    assert models.Limit.objects.get().seats is None
    assert models.AuditEntry.objects.get(reason="Unpaid.").actor == manager.user.username
    assert ">paused<" in manager.get(url("limit")).text

    manager.post(link, {})

    assert overrides() == []


def test_the_limits_own_form_says_that_it_changes_all(sync, manager):
    page = manager.get(url("limit", "change", "crm")).text

    assert "for all tenants" in page
    assert form_url() in page


@pytest.mark.parametrize(
    ("entered", "keys"),
    [
        ({}, ["tenant 7"]),
        ({"arg-account": "1", "arg-region": "eu"}, ['tenant 7,1,"eu"']),
        ({"arg-account": "1"}, []),
        ({"tenant": "Nobody"}, []),
        ({"per_period": ""}, []),
    ],
)
def test_a_tenant_without_jobs_can_be_entered(sync, manager, entered, keys):
    response = manager.post(form_url(), {"tenant": "Acme", "per_period": 9, **entered})

    assert overrides() == [(f"limit crm/{key}", None, 9) for key in keys]
    assert ("errorlist" in response.text) == (not keys)


def test_entering_a_rate_does_not_lift_a_pause(sync, manager):
    change_limit("crm", tenant=7, concurrency=0)

    manager.post(form_url(), {"tenant": "7", "per_period": 9})

    assert overrides() == [("limit crm/tenant 7", 0, 9)]


@pytest.mark.parametrize(
    "query", ["x", "&key=%00", "&key=" + "x" * 201, "&key=tenant+" + "9" * 19]
)
def test_an_invalid_url_is_not_found(sync, manager, query):
    assert manager.post(form_url(query), {"per_period": 9}).status_code == 404


@pytest.mark.parametrize("is_limited", [False, True])
def test_neither_viewers_nor_a_tenants_staff_may_override(sync, client_of, settings, is_limited):
    client = client_of("change_limit" if is_limited else "view_limit")
    if is_limited:
        settings.PGJOBS = {**settings.PGJOBS, "OPERATOR_TENANTS": f"{__name__}.only_acme"}

    assert client.post(form_url("&key=tenant+7"), {"per_period": 9}).status_code == 403
    with pytest.raises(PermissionRequired):
        change_limit("crm", tenant=7, per_period=9, user=client.user)


def test_a_pause_is_explained_apart_from_other_tenants_backlog(tables, sync, manager, settings):
    settings.PGJOBS = {**settings.PGJOBS, "HOLDS_FAIL_HEALTH": True}
    change_limit("crm", tenant=7, concurrency=0)
    paused, _first, waiting = (sync.using(tenant=tenant).enqueue() for tenant in (7, 8, 8))
    run_jobs()
    models.ActiveJob.objects.update(scheduled_at=timezone.now() - timedelta(hours=1))

    assert "is paused for this job" in manager.get(url("activejob", "change", paused.id)).text
    assert "rate limit is 1 per" in manager.get(url("activejob", "change", waiting.id)).text
    texts = {problem["key"]: str(problem) for problem in health()["problem_details"]}
    assert "overridden" in texts["limit:crm:paused"]
    assert f"#{waiting.id}" in texts["limit:crm"]
