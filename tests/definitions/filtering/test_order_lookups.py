"""An order comparison on ``payload`` matches only values of its own type."""

from __future__ import annotations

from datetime import UTC, date, datetime
from decimal import Decimal

import pytest
from django.db.models import F

from django_pgjobs.models import ActiveJob

DAY = date(2027, 1, 5)


@pytest.fixture
def enqueue(db, declare):
    @declare
    def pay(value=None, other=None): ...

    return lambda *values, **other: [pay.enqueue(value, **other).id for value in values]


def found(**lookups):
    return sorted(ActiveJob.objects.filter(**lookups).values_list("pk", flat=True))


def kept(**lookups):
    return sorted(ActiveJob.objects.exclude(**lookups).values_list("pk", flat=True))


@pytest.mark.parametrize("lookup", ["gt", "gte", "lt", "lte"])
@pytest.mark.parametrize(("bound", "other"), [(1000, "005"), (0.5, "five"), ("2027-06-01", 5)])
def test_another_type_is_neither_above_nor_below(enqueue, lookup, bound, other):
    enqueue(Decimal(5), DAY, True, [5], other)
    condition = {f"payload__value__{lookup}": bound}

    assert kept(**condition) == []
    enqueue(None)
    assert found(**condition) == []


@pytest.mark.parametrize("bound", [Decimal(5), DAY, datetime(2027, 1, 5, tzinfo=UTC)])
def test_a_bound_that_json_cannot_order_is_refused(enqueue, bound):
    for condition in ({"payload__value__gt": bound}, {"payload__value__range": (bound, bound)}):
        with pytest.raises(TypeError, match=f"can't compare a {type(bound).__name__} by order"):
            found(**condition)


@pytest.mark.parametrize("values", [(5, 7.5, 1000), ("a", "b", "c")])
def test_plain_values_compare_by_order(enqueue, values):
    low, middle, high = enqueue(*values)
    bound = values[1]

    assert found(payload__value__gt=bound) == [high]
    assert found(payload__value__gte=bound) == [middle, high]
    assert found(payload__value__lt=bound) == [low]
    assert found(payload__value__lte=bound) == [low, middle]
    assert found(payload__value__range=values[:2]) == [low, middle]
    (null,) = enqueue(None)
    assert kept(payload__value__gt=bound) == [low, middle, null]


@pytest.mark.parametrize(("bound", "stored"), [(str, int), (int, str), ("{}.0".format, int)])
def test_a_number_is_compared_with_the_text_of_one(enqueue, bound, stored):
    low, middle, high = enqueue(*map(stored, (-3, 5, 10)))

    assert found(payload__value__gte=bound(5)) == [middle, high]
    assert found(payload__value__lt=bound(5)) == [low]
    assert kept(payload__value__gt=bound(5)) == [low, middle]
    assert found(payload__value__range=(bound(5), bound(10))) == [middle, high]


def test_two_strings_compare_as_text(enqueue):
    _, seven = enqueue("10", "7")

    assert found(payload__value__gte="5") == [seven]


def test_stored_forms_nested_keys_and_expressions_compare_by_order(enqueue):
    _, late = enqueue(DAY, date(2027, 2, 1))

    assert found(payload__value__gt={"$date": "2027-01-05"}) == [late]
    assert found(**{"payload__value__$date__gt": "2027-01-05"}) == [late]

    _, large = enqueue({"cents": 1}, {"cents": 9}, other=5)
    assert found(payload__value__cents__gt=5) == [large]
    assert found(payload__value__cents__gt=F("payload__other")) == [large]
