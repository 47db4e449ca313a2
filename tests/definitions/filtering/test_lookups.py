"""Filters on ``payload`` take the value that was enqueued, and still take its stored form."""

from __future__ import annotations

import pickle
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from django.contrib.auth.models import Group
from django.db.models import F, JSONField, Q, Window
from django.db.models.functions import RowNumber

from django_pgjobs.exceptions import InvalidPayload
from django_pgjobs.models import ActiveJob
from tests import factories

ORDER = UUID("6f1c2a9e-3b4d-4e5f-8a7b-9c0d1e2f3a4b")
NOON = datetime(2027, 1, 5, 12, tzinfo=UTC)


@dataclass
class Order:
    id: UUID


@pytest.fixture
def remind(db, declare):
    @declare
    def remind(value=None, other=None): ...

    return remind


def found(**lookups):
    return set(ActiveJob.objects.filter(**lookups).values_list("pk", flat=True))


def test_a_stored_form_matches_only_itself(remind):
    uuid, text, seven, zeros, null = (
        remind.enqueue(value).id for value in (ORDER, str(ORDER), 7, "007", None)
    )
    factories.pending_job(payload={"other": 7})
    stored = {"$uuid": str(ORDER)}

    assert found(payload__value=stored) == {uuid}
    assert found(**{"payload__value__$uuid": str(ORDER)}) == {uuid}
    assert found(payload__contains={"value": stored}) == {uuid}
    assert found(payload={"value": stored}) == {uuid}
    assert found(payload__value=str(ORDER)) == {uuid, text}
    assert found(payload__value__in=[7, "7", None]) == {seven}
    assert found(payload__value="007") == {zeros}
    assert found(payload__value=None) == {null}
    assert found(payload__value__in=[]) == set()
    assert found(payload__value__startswith="00") == {zeros}
    assert found(payload__value__gte=7, payload__value__lt=8) == {seven}


def test_exclude_and_expressions_work_as_on_any_json_field(remind):
    same, different = remind.enqueue(7, 7).id, remind.enqueue(8, 7).id
    missing = factories.pending_job(payload={}).pk
    jobs = ActiveJob.objects.values_list("pk", flat=True)

    assert set(jobs.exclude(payload__value=7)) == {different}
    assert set(jobs.exclude(payload__contains={"value": 7})) == {different, missing}
    assert found(payload__value=F("payload__other")) == {same}
    assert found(payload__value__in=[F("payload__other")]) == {same}
    assert found(payload={}) == {missing}
    assert found(payload={"value": 7}) == set()
    copy = pickle.loads(pickle.dumps(jobs.filter(payload__value=8)))  # noqa: S301
    assert copy.all().get() == different
    assert type(ActiveJob._meta.get_field("payload")) is JSONField


@pytest.mark.parametrize("lookup", [Q(payload__value=9), Q(payload__value__in=[9])])
def test_a_filter_can_be_combined_with_one_on_a_window(remind, lookup):
    first, _second, third = (remind.enqueue(value).id for value in (7, 8, 9))
    jobs = ActiveJob.objects.annotate(row=Window(RowNumber(), order_by="pk"))

    assert {job.pk for job in jobs.filter(Q(row=1) | lookup)} == {first, third}
    assert {job.pk for job in jobs.filter(Q(row=1) & lookup)} == {third}


@pytest.mark.parametrize(
    ("enqueued", "equal", "other"),
    [
        (Decimal("12.5"), Decimal("12.50"), Decimal("12.51")),
        (Decimal("12.00"), Decimal(12), Decimal("12.001")),
        (NOON, NOON.astimezone(ZoneInfo("Asia/Tokyo")), NOON.replace(tzinfo=None)),
        (timedelta(days=1), timedelta(hours=24), timedelta(seconds=1)),
    ],
)
def test_an_equal_value_finds_the_job(remind, enqueued, equal, other):
    job = remind.enqueue(enqueued)

    assert found(payload__value=equal) == found(payload__contains={"value": equal}) == {job.id}
    assert found(payload__value=other) == found(payload__contains={"value": other}) == set()


@pytest.mark.parametrize("kind", [list, tuple, set, frozenset])
def test_contains_finds_a_member(remind, kind):
    job = remind.enqueue(kind([ORDER, timedelta(days=1)]))

    assert found(payload__value__contains=[ORDER]) == {job.id}
    assert found(payload__value__contains=ORDER) == {job.id}
    assert found(payload__value__contains=[timedelta(seconds=1)]) == set()


def test_keys_lead_into_tuples_and_dicts_with_integer_keys(remind):
    job = remind.enqueue({7: ("a", date(2027, 1, 5))})

    assert found(payload__value__7__1=date(2027, 1, 5)) == {job.id}
    assert found(payload__value__7__0=date(2027, 1, 5)) == set()


@pytest.mark.parametrize("note", ["", "state beside the data"])
def test_an_object_is_found_by_itself_and_by_a_field(db, declare, note):
    @declare
    def ship(order: Order): ...

    order = Order(ORDER)
    if note:
        order.note = note
    job = ship.enqueue(order)
    ship.enqueue(Order(UUID(int=1)))

    assert ("$noted" in str(ActiveJob.objects.get(pk=job.id).payload)) == bool(note)
    assert found(payload__order=order) == found(payload={"order": order}) == {job.id}
    assert found(payload__order__id=ORDER) == {job.id}
    assert found(payload__order__contains={"id": ORDER}) == {job.id}
    assert found(payload__contains={"order": {"id": ORDER}}) == {job.id}


def test_a_value_that_no_job_can_have_is_refused(remind):
    with pytest.raises(InvalidPayload, match="primary key"):
        found(payload__value=Group(pk=7))

    assert found() == set()


def test_of_job_takes_a_job_with_its_former_names(db, declare):
    @declare(name="shop.remind", former_names=["shop.nag"])
    def remind(): ...

    new, old = remind.enqueue().id, factories.pending_job(job_name="shop.nag").pk
    factories.pending_job(job_name="shop.other")

    assert {job.pk for job in ActiveJob.objects.of_job(remind)} == {new, old}
    assert {job.pk for job in ActiveJob.objects.of_job("shop.remind")} == {new, old}
    assert {job.pk for job in ActiveJob.objects.of_job("shop.nag")} == {old}
    with pytest.raises(TypeError, match="found"):
        ActiveJob.objects.of_job(found)
