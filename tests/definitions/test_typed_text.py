"""Arguments as people type them, and as code."""

from __future__ import annotations

import re
import uuid
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import pytest

from django_pgjobs.definitions.arguments.code import code_of
from django_pgjobs.definitions.arguments.typed_text import kinds_of, text_of, value_of
from tests.app import jobs

VALUES = [
    "88412",
    "",
    "two\nlines",
    7,
    2.5,
    True,
    [1, "a", {"b": None}],
    {"a": [1]},
    Decimal("12.50"),
    date(2026, 2, 28),
    datetime(2026, 2, 28, 3, tzinfo=UTC),
    timedelta(days=1, seconds=3),
    uuid.UUID(int=7),
]


@pytest.mark.parametrize("value", VALUES, ids=repr)
def test_a_value_comes_back_from_its_text(value):
    assert value_of(text_of(value), type(value)) == value


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("x", int),
        ("1.5", int),
        ("true", int),
        ("x", Decimal),
        ("x", date),
        ("[", list),
        ("1", dict),
    ],
)
def test_a_text_of_another_type_is_rejected(text, kind):
    with pytest.raises(ValueError, match=re.escape(text)):
        value_of(text, kind)


def test_the_declared_type_decides_and_else_that_of_the_value():
    def handler(order_id: int, note: str | None, other, **rest) -> None: ...

    kinds = kinds_of(handler, {"order_id": "7", "note": None, "other": 2.5, "extra": "x"})

    assert (kinds["order_id"], kinds["note"], kinds["other"]) == (int, None, float)
    assert kinds["extra"] is str


def test_a_job_as_code_enqueues_one_like_it():
    arguments = {"value": [Decimal("1.5"), datetime(2026, 1, 1, tzinfo=ZoneInfo("UTC"))]}

    code = code_of("tests.echo", jobs.echo.definition, arguments, tenant=7)

    scope: dict = {}
    exec(code.replace(".enqueue(", ".prepare("), scope)  # noqa: S102
    assert "echo.using(tenant=7).enqueue(" in code


def test_a_job_without_a_declaration_is_enqueued_by_its_name():
    code = code_of("shop.gone", None, {"order-id": 7}, tenant=0)

    assert code == "from django_pgjobs import enqueue\n\nenqueue('shop.gone', {'order-id': 7})"
