"""A schema converts a job's arguments exactly once."""

from __future__ import annotations

import inspect

import pydantic
import pytest

from django_pgjobs import operations
from django_pgjobs.testing import assert_enqueued, assert_not_enqueued, enqueued
from tests.definitions.schemas import Sale

pytestmark = pytest.mark.django_db


@pytest.fixture
def sell(declare):
    @declare(name="tests.sell", schema=Sale)
    def sell(price, count=1, total=0): ...

    return sell


def test_a_clone_has_the_same_arguments(sell):
    operations.clone(sell.enqueue(price=2))

    assert enqueued(sell) == [{"price": 200, "count": 1, "total": 10}] * 2


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"price": 3}, {"price": 300, "count": 1, "total": 10}),
        ({"count": "2"}, {"price": 200, "count": 2, "total": 20}),
    ],
    ids=["converted", "derived"],
)
def test_the_edited_arguments_of_a_clone_are_converted(sell, changes, expected):
    job = sell.enqueue(price=2)

    operations.clone(job, enqueued(sell)[0] | changes)

    assert enqueued(sell)[1] == expected


def test_a_move_to_a_job_with_the_same_schema_keeps_the_arguments(sell, declare):
    @declare(name="tests.sell_too", schema=Sale)
    def other(price, count=1, total=0): ...

    operations.move(sell.enqueue(price=2), job=other)

    assert enqueued(other)[0]["price"] == 200


def test_an_assertion_is_written_like_the_enqueue(sell):
    sell.enqueue(price="1.5", count="2")

    assert_enqueued(sell, price="1.5", count="2")
    assert_enqueued(sell, price=150)
    assert_not_enqueued(sell, price="1.5", count="3")
    assert_not_enqueued(sell, total=7)


@pytest.mark.skipif(
    "by_name" not in inspect.signature(Sale.model_validate).parameters,
    reason="needs pydantic 2.11",
)
@pytest.mark.parametrize("name", ["user_id", "userId"])
def test_a_field_with_an_alias_keeps_its_value(declare, name):
    class Greeting(pydantic.BaseModel):
        user_id: int = pydantic.Field(0, alias="userId")

    @declare(name="tests.greet", schema=Greeting)
    def greet(**arguments): ...

    operations.clone(greet.enqueue(**{name: 5}))

    assert enqueued(greet) == [{"user_id": 5}] * 2
