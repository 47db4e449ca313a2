"""Tenant ids from UUIDs, model instances and text."""

from __future__ import annotations

from uuid import UUID

import pytest
from django.apps import apps
from django.contrib.auth.models import Group
from django.db.models import BigIntegerField

from django_pgjobs import tenant_number
from django_pgjobs.exceptions import InvalidOption
from django_pgjobs.models import QueueConfig, TenantConfig
from django_pgjobs.parsing.tenants import parse_tenant
from tests.app.jobs import noop

KEY = UUID("0f8fad5b-d9cb-469f-a165-70867728950e")

#: Stored jobs have this id, so it must be the same in every release.
ID = 7_208_416_884_123_896_811


@pytest.mark.parametrize(
    ("given", "tenant"),
    [
        (KEY, ID),
        (QueueConfig(pk=str(KEY)), ID),
        (Group(pk="7"), 7),
        (Group(pk=0), 0),
        (2**63 - 1, 2**63 - 1),
    ],
)
def test_a_key_or_an_instance_stands_for_its_id(given, tenant):
    assert noop.using(tenant=given).options.tenant == tenant


@pytest.mark.parametrize("given", [Group(), "7", True, 2**63, -(2**63)])
def test_other_values_are_rejected(given):
    with pytest.raises(InvalidOption, match="tenant"):
        noop.using(tenant=given)


@pytest.mark.parametrize("key", ["", None, 7])
def test_only_text_or_a_uuid_is_hashed(key):
    with pytest.raises(InvalidOption):
        tenant_number(key)


def test_a_typed_tenant_is_an_id_or_a_uuid_in_any_case():
    assert [parse_tenant(text) for text in ("0", "#7", str(KEY).upper())] == [0, 7, ID]


def test_tenant_fields_have_the_class_that_libraries_look_up():
    models = apps.get_app_config("django_pgjobs").get_models()
    fields = [field for model in models for field in model._meta.fields]

    assert {type(field) for field in fields if field.name == "tenant_id"} == {BigIntegerField}


def test_a_tenant_field_takes_a_uuid(db):
    config = TenantConfig.objects.create(tenant_id=KEY)

    assert config.tenant_id == ID
    assert TenantConfig.objects.get(tenant_id=KEY) == config
    assert TenantConfig.objects.get(pk__in=[KEY]) == config
