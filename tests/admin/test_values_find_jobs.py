"""A seeded property: whatever was enqueued finds its job, and no other, in every way."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from io import StringIO
from random import Random
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from django.core.management import call_command
from django.db.models import TextChoices
from pydantic import BaseModel

from django_pgjobs import Limit
from django_pgjobs.arguments.attributes import to_data
from django_pgjobs.arguments.codec import _ENCODERS, Typed
from django_pgjobs.arguments.typed_text import format_input_text
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import UnfinishedFilter, cancel_matching, change_limit
from django_pgjobs.testing import run_jobs

from .conftest import url

START = datetime(2027, 1, 1, tzinfo=UTC)

seeds = pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 5))]
)


class Provider(TextChoices):
    STRIPE = "stripe"
    ADYEN = "adyen"


class Size(Enum):
    SMALL = 1
    LARGE = 2


@dataclass
class Order:
    id: UUID
    total: Decimal


class Customer(BaseModel):
    id: UUID
    since: date


def make_uuid(random):
    return UUID(int=random.getrandbits(128))


def make_text(random):
    # All have the same length, because the search finds a key by its start.
    return "k" + "".join(random.choices("aZ07-.,/%_$'\"\\ü😀 ", k=6)) + "z"


def make_number(random):
    return random.choice([-1, 1]) * random.randrange(10**6, 10**7)


def make_instant(random):
    instant = START + timedelta(microseconds=random.randrange(10**14))
    return instant.astimezone(random.choice([UTC, ZoneInfo("Europe/Berlin")]))


MAKERS = {
    str: make_text,
    int: make_number,
    int | None: lambda random: random.choice([None, 7]),
    bool: lambda random: random.random() < 0.5,
    float: lambda random: random.uniform(1, 9) * random.choice([1, -1e20]),
    Decimal: lambda random: Decimal(make_number(random)).scaleb(-4),
    UUID: make_uuid,
    datetime: make_instant,
    date: lambda random: make_instant(random).date(),
    time: lambda random: make_instant(random).time(),
    timedelta: lambda random: make_instant(random) - START,
    list[UUID]: lambda random: [make_uuid(random), make_uuid(random)],
    dict[str, date]: lambda random: {make_text(random): make_instant(random).date()},
    dict[int, str]: lambda random: {make_number(random): make_text(random)},
    tuple[int, UUID]: lambda random: (make_number(random), make_uuid(random)),
    set[UUID]: lambda random: {make_uuid(random), make_uuid(random)},
    frozenset[str]: lambda random: frozenset({make_text(random), make_text(random)}),
    Provider: lambda random: random.choice(list(Provider)),
    Size: lambda random: random.choice(list(Size)),
    Order: lambda random: Order(make_uuid(random), Decimal(make_number(random))),
    Customer: lambda random: Customer(id=make_uuid(random), since=make_instant(random).date()),
}


def make_pair(make, seed):
    """Return two different values."""
    random = Random(seed)
    first = make(random)
    while (second := make(random)) == first:
        pass
    return first, second


def ids_of(jobs):
    return list(jobs.values_list("pk", flat=True))


def pause_and_run(client, entered):
    """Pause a key in the override form, and run all other jobs."""
    change_limit("api", per_period=None)
    response = client.post(f"{url('limit', 'override')}?name=api", {"concurrency": 0, **entered})
    assert response.status_code == 302, response.context["form"].errors
    run_jobs()


def search_limits(client, text):
    """Return the number of blocked jobs of each key that is found."""
    return [line.row.waiting for line in client.get(url("limit"), {"q": text}).context["limits"]]


def test_every_type_of_the_encoder_is_covered():
    covered = {getattr(kind, "__origin__", kind) for kind in MAKERS}

    assert set(_ENCODERS) - covered == {Typed}


@seeds
@pytest.mark.parametrize("kind", MAKERS, ids=str)
def test_an_argument_finds_its_job_and_no_other(declare, client_of, kind, seed):
    def call(value, nested): ...

    def other(value, nested): ...

    call.__annotations__ = other.__annotations__ = {"value": kind, "nested": dict[str, kind]}
    call, other = declare(limits=Limit("api", per_day=9, by="value"))(call), declare(other)
    value, different = make_pair(MAKERS[kind], seed)
    job = call.enqueue(value, {"inner": value})
    call.enqueue(different, {"inner": different})
    other.enqueue(value, {"inner": value})
    filters = [
        {"payload__value": value},
        {"payload__nested__inner": value},
        {"payload__nested__contains": {"inner": value}},
        {"payload__contains": {"value": value}},
        {"payload": {"value": value, "nested": {"inner": value}}},
        *([] if value is None else [{"payload__value__in": [value]}]),
    ]
    for lookups in filters:
        assert ids_of(ActiveJob.objects.of_job(call).filter(**lookups)) == [job.id], lookups

    client = client_of("view_limit", "change_limit")
    text = str(value) if kind is float else format_input_text(to_data(value))
    pause_and_run(client, {"arg-value": text})

    assert ids_of(ActiveJob.objects.all()) == [job.id]
    assert search_limits(client, text) == [1]

    change_limit("api", key=value, concurrency=None)
    run_jobs()

    for lookups in filters:
        assert ids_of(CompletedJob.objects.of_job(call).filter(**lookups)) == [job.id], lookups


@seeds
@pytest.mark.parametrize("kind", [int, UUID, str])
def test_a_tenant_finds_its_job_and_no_other(declare, client_of, kind, seed):
    def call(account): ...

    call.__annotations__ = {"account": kind}
    call = declare(tenant_by="account", limits=Limit("api", per_day=9, per_tenant=True))(call)
    tenant, different = make_pair(MAKERS[kind], seed)
    job = call.enqueue(tenant)
    call.enqueue(different)
    output = StringIO()
    call_command("pgjobs_list", f"--tenant={tenant}", "--json", stdout=output)

    assert [row["id"] for row in json.loads(output.getvalue())] == [job.id]
    assert ids_of(ActiveJob.objects.of_tenant(tenant)) == [job.id]

    client = client_of("view_limit", "change_limit")
    pause_and_run(client, {"tenant": str(tenant)})

    assert ids_of(ActiveJob.objects.all()) == [job.id]
    assert search_limits(client, str(tenant)) == [1]
    assert list(cancel_matching(UnfinishedFilter(tenant=tenant)).cancelled) == [job.id]

    change_limit("api", tenant=tenant, concurrency=None)
    again = call.using(tenant=tenant).enqueue(different)
    run_jobs()

    assert ids_of(CompletedJob.objects.of_tenant(tenant).filter(status="completed")) == [again.id]
