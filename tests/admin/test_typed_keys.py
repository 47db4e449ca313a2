"""The override form and the search of limits read a key as a person types it."""

from __future__ import annotations

from datetime import date
from uuid import UUID

import pytest
from django.db.models import TextChoices

from django_pgjobs import Limit
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.operations import change_limit

from .conftest import url

ORG = UUID("6f1c2a9e-3b4d-4e5f-8a7b-9c0d1e2f3a4b")


class Provider(TextChoices):
    STRIPE = "stripe"


@pytest.fixture
def limited(db, declare):
    """Return a function that declares a job for each annotation. None stands for none."""

    def limited(*annotations, by="account", per_tenant=False):
        for number, annotation in enumerate(annotations):

            def call(account, region="eu"): ...

            call.__annotations__ = {} if annotation is None else {"account": annotation}
            limit = Limit("api", per_day=5, by=by, per_tenant=per_tenant)
            declare(name=f"shop.call{number}", limits=limit)(call)
        change_limit("api", per_period=None)

    return limited


@pytest.fixture
def manager(client_of):
    return client_of("view_limit", "change_limit")


def pause(manager, text):
    """Return the keys that the form has paused, and its errors."""
    path = f"{url('limit', 'override')}?name=api"
    response = manager.post(path, {"arg-account": text, "concurrency": 0})
    gates = LimitOverride.objects.values_list("gate", flat=True)
    errors = str(response.context["form"].errors) if response.status_code == 200 else ""
    return [gate.removeprefix("limit api/") for gate in gates], errors


def search(manager, text):
    return [line.row.key for line in manager.get(url("limit"), {"q": text}).context["limits"]]


@pytest.mark.parametrize(
    ("annotation", "text", "key"),
    [
        (int, "-1001234", "-1001234"),
        (int, "01317", "1317"),
        (int | None, "null", "null"),
        (UUID, ORG.hex.upper(), f'"{ORG}"'),
        (Provider, "Stripe", '"stripe"'),
        (date, "2027-01-05", '{"$date":"2027-01-05"}'),
        (tuple[int, str], '[7, "eu"]', '{"$tuple":[7,"eu"]}'),
        (str, '"example.com"', '"example.com"'),
        (None, '"-7"', '"-7"'),
        (str, '"shop\xa0two"', '"shop\xa0two"'),
    ],
)
def test_a_key_is_read_by_its_annotation(limited, manager, annotation, text, key):
    limited(annotation)

    assert pause(manager, text) == ([key], "")
    assert search(manager, text) == [key]


@pytest.mark.parametrize(
    ("annotation", "text", "key"),
    [
        (str, "007", '"007"'),
        (str, "-7", '"-7"'),
        (str, "#1317", '"#1317"'),
        (int | str, "007", '"007"'),
        (None, "007", '"007"'),
        (None, "1317", "1317"),
        (None, "example.com", '"example.com"'),
        (None, str(ORG), f'"{ORG}"'),
    ],
)
def test_text_and_plain_ids_are_taken_as_they_are(limited, manager, annotation, text, key):
    limited(annotation)

    assert pause(manager, text) == ([key], "")


@pytest.mark.parametrize(
    ("annotations", "text"),
    [
        ([int], "1,317"),
        ([int], "Acme"),
        ([int], "17 18"),
        ([tuple[int, str]], "7"),
        ([int | str], "-7"),
        ([int, str], "007"),
        ([None], "-7"),
        ([None], "1,317"),
        ([None], "#1317"),
        ([str], "shop\xa0two"),
        ([str], "Cafe\u0301"),
        ([None], "2027-01-05"),
        ([None], str(ORG).upper()),
    ],
)
def test_an_invalid_or_ambiguous_key_is_refused(limited, manager, annotations, text):
    limited(*annotations)

    keys, errors = pause(manager, text)

    assert keys == []
    assert "account" in errors
    assert text[:4] in errors


def test_the_search_finds_a_key_by_its_start_or_its_whole_long_text(limited, manager):
    limited(str)
    for key in ("example.com", "other.example.com", "x" * 300):
        change_limit("api", key=key, concurrency=0)

    assert search(manager, "exam") == ['"example.com"']
    assert len(search(manager, "x" * 300)) == 1


def test_the_search_finds_any_part_of_a_key(limited, manager):
    limited(str, by=["account", "region"], per_tenant=True)
    change_limit("api", tenant="acme", key=("example.com", "eu"), concurrency=0)
    change_limit("api", tenant=7, key=("example.org", "us"), concurrency=0)

    (key,) = search(manager, "acme")

    assert key.endswith('"example.com","eu"')
    assert search(manager, "example.com") == search(manager, "eu") == [key]
