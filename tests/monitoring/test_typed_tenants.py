"""A string is the same tenant in every option, and a typed one must be known."""

from __future__ import annotations

import json
from io import StringIO
from uuid import UUID

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs import tenant_number
from django_pgjobs.exceptions import InvalidOption, OperationError
from django_pgjobs.models import ActiveJob, TenantConfig
from django_pgjobs.operations import UnfinishedFilter
from tests import factories
from tests.admin.conftest import client_of, url

__all__ = ["client_of"]

ORG = UUID("6f1c2a9e-3b4d-4e5f-8a7b-9c0d1e2f3a4b")


def only_acme(user):
    return [tenant_number("acme")]


def name_any(ids):
    return {tenant: "acme" if tenant == 7 else "Someone" for tenant in ids}


@pytest.fixture
def bill(db, declare):
    @declare(name="shop.bill", tenant_by="account")
    def bill(account: str = "other"): ...

    return bill


def listed(tenant):
    output = StringIO()
    call_command("pgjobs_list", "--tenant", tenant, "--json", stdout=output)
    return {job["id"] for job in json.loads(output.getvalue())}


@pytest.mark.parametrize("key", ["acme", "Acme, Inc.", "a@example.com", str(ORG).upper()])
def test_a_string_is_the_tenant_that_tenant_by_makes_of_it(bill, key):
    first, second = bill.enqueue(key), bill.using(tenant=key).enqueue()
    bill.enqueue()

    assert (second.tenant_id, second.tenant) == (first.tenant_id, first.tenant)
    assert UnfinishedFilter(tenant=key).tenant == first.tenant_id
    assert {job.pk for job in ActiveJob.objects.of_tenant(key)} == {first.id, second.id}
    assert listed(key) == {first.id, second.id}


@pytest.mark.parametrize("text", ["7", "007", "-7", ORG.hex])
def test_a_string_that_could_be_another_type_is_refused(bill, text):
    with pytest.raises(InvalidOption, match="tenant_number"):
        bill.using(tenant=text)
    with pytest.raises(OperationError, match="tenant_number"):
        UnfinishedFilter(tenant=text)

    assert bill.enqueue(text).tenant_id == tenant_number(text)


def test_digits_stay_an_id_where_they_were_one(bill):
    job = bill.using(tenant=7).enqueue()
    bill.enqueue("7")

    assert ActiveJob.objects.get(tenant_id="7").pk == job.id
    assert ActiveJob.objects.get(tenant_id="007").pk == job.id
    assert listed("7") == {job.id}
    assert listed("8") == set()


def test_a_name_stays_a_name(bill, settings):
    settings.PGJOBS = {**settings.PGJOBS, "TENANT_NAMES": f"{__name__}.name_any"}
    job = bill.using(tenant=7).enqueue()
    bill.enqueue("acme")

    assert listed("acme") == {job.id}


def test_digits_that_only_a_string_tenant_has_are_refused(bill):
    job = bill.enqueue("548380009")

    with pytest.raises(CommandError, match="text:548380009"):
        listed("548380009")
    assert listed("text:548380009") == {job.id}
    assert listed("#548380009") == set()


@pytest.mark.parametrize("typo", ["acmee", "Acme", "acme,globx", "text:"])
def test_a_mistyped_key_is_refused(bill, typo):
    bill.enqueue("acme")

    with pytest.raises(CommandError, match=typo.split(",")[-1]):
        listed(typo)


def test_a_tenant_is_known_by_its_history_or_its_settings(bill):
    job = factories.completed_job(tenant_id="acme")
    TenantConfig.objects.create(tenant_id="globex")

    assert listed("acme,globex") == {job.pk}


def test_a_new_key_is_entered_with_a_prefix_and_kept(bill):
    for key in ("text:acme", "acme", "text:globex"):
        call_command(
            "pgjobs_enqueue", "shop.bill", "--tenant", key, verbosity=0, stdout=StringIO()
        )
    with pytest.raises(CommandError, match="acmee"):
        call_command("pgjobs_enqueue", "shop.bill", "--tenant", "acmee")

    keys = ActiveJob.objects.order_by("pk").values_list("meta__tenant_key", flat=True)
    assert list(keys) == ["text:acme", "text:acme", "text:globex"]
    assert len(listed("text:acme,text:globex")) == 3


def test_the_search_for_tenants_opens_a_string_tenant(bill, client_of):
    bill.enqueue("acme")
    client = client_of("view_tenantconfig", "view_activejob")

    response = client.get(url("tenantconfig"), {"q": "acme"})

    assert response.url.endswith(f"tenant={tenant_number('acme')}")


def test_a_tenants_staff_cannot_learn_which_keys_exist(bill, client_of, settings):
    settings.PGJOBS = {**settings.PGJOBS, "OPERATOR_TENANTS": f"{__name__}.only_acme"}
    bill.enqueue("acme")
    bill.enqueue("globex")
    client = client_of("view_activejob")

    def is_refused(key):
        return "No tenant with that key" in client.get(url("activejob"), {"tenant": key}).text

    assert [is_refused(key) for key in ("acme", "globex", "nobody")] == [False, True, True]
