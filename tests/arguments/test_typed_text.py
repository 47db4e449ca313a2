"""Arguments as people type them, and as code."""

from __future__ import annotations

import enum
import random
import re
import uuid
from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Literal, NewType
from zoneinfo import ZoneInfo

import pytest
from django.db.models import TextChoices

from django_pgjobs.admin.jobs.clone_form import ArgumentsForm
from django_pgjobs.admin.jobs.code import format_enqueue_code
from django_pgjobs.arguments.typed_text import (
    display,
    format_input_text,
    read_argument,
    read_arguments,
)
from django_pgjobs.parsing import ParseError
from tests.app import jobs

pytestmark = pytest.mark.quick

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
    time(3, 30),
    datetime(2026, 2, 28, 3, tzinfo=UTC),
    timedelta(days=1, seconds=3),
    uuid.UUID(int=7),
]


class Size(enum.StrEnum):
    SMALL = "s"


def taking(annotation):
    def handler(value) -> None: ...

    handler.__annotations__["value"] = annotation
    return handler


@pytest.mark.parametrize("value", VALUES, ids=repr)
def test_a_value_comes_back_from_its_text(value):
    assert read_argument(taking(type(value)), "value", format_input_text(value)) == value


@pytest.mark.slow
def test_random_values_come_back_from_their_text():
    rng = random.Random(31)
    for _ in range(100):
        number = rng.randint(-(10**9), 10**9)
        instant = datetime.fromtimestamp(number / 7, UTC)
        scalars = [
            number,
            number / 8,
            str(number),
            Decimal(number) / 1000,
            instant,
            instant.date(),
        ]
        scalars += [instant.time(), timedelta(seconds=number / 7), uuid.UUID(int=abs(number))]
        for value in (*scalars, scalars, {"a": scalars}):
            read = read_argument(taking(type(value)), "value", format_input_text(value))
            assert (read, type(read)) == (value, type(value))


@pytest.mark.parametrize(
    ("annotation", "text", "meant"),
    [
        (bool, "True", True),
        (int, "007", 7),
        (float, ".5", 0.5),
        (Decimal, "1,249.90", Decimal("1249.90")),
        (timedelta, "5 mins", timedelta(minutes=5)),
        (uuid.UUID, " " + "AB" * 16, uuid.UUID("ab" * 16)),
        (str | None, "7", "7"),
        (int | None, "7", 7),
        (int | None, "None", None),
        (int | None, " null ", None),
        (int | date, "2027-02-28", date(2027, 2, 28)),
        (int | bytes, "x", "x"),
        (list[int], "1 2", [1, 2]),
        (list[int], "100,200", [100, 200]),
        (list[int], '[null, "1"]', [None, 1]),
        (list[str], ' ["a,b"]', ["a,b"]),
        (list[uuid.UUID], "0" * 32, [uuid.UUID(int=0)]),
        *((kind[int], '["1"]', [1]) for kind in (Sequence, Collection, Iterable)),
        (Mapping[str, int], '{"a": "7"}', {"a": 7}),
        (Size, " S ", "s"),
        (int | str, "7", 7),
        (int | str, "007", "007"),
        (NewType("OrderId", int), "7", 7),
        (Size, "Small", "s"),
        (Literal[1, "a"], "1", 1),
        (list[int], "1, 2", [1, 2]),
        (list[date], "['2027-02-28',]", [date(2027, 2, 28)]),
        (dict[str, int], '{"a": "7"}', {"a": 7}),
        (Any, "True", True),
        (Any, "007", "007"),
        (Any, "[urgent] Call", "[urgent] Call"),
    ],
    ids=repr,
)
def test_text_is_read_by_the_annotation(annotation, text, meant):
    read = read_argument(taking(annotation), "value", text)

    assert (read, type(read)) == (meant, type(meant))


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        *((text, int) for text in ("x", "1.5", "true", "1.000")),
        *(("x", kind) for kind in (Decimal, date, Size, uuid.UUID)),
        ("1,249", Decimal),
        ("1,000", list[int]),
        ("[", list),
        ("1", dict),
        ('{"a": 1', Any),
        ('["a", 1', Any),
        ("{a: 1", Any),
    ],
)
def test_a_text_of_another_type_is_rejected(text, kind):
    with pytest.raises(ParseError, match=re.escape(text)):
        read_argument(taking(kind), "value", text)


def test_without_an_annotation_the_value_or_the_default_decides():
    def handler(unknown: Missing, order_id: int, code="", **rest) -> None: ...  # noqa: F821

    assert read_argument(handler, "order_id", "8", current="7") == 8
    assert read_argument(handler, "code", "8") == "8"
    assert read_argument(handler, "extra", "8", current="x") == "8"
    assert read_argument(handler, "unknown", "8") == 8


def test_values_from_json_are_converted_and_an_error_names_the_argument(settings):
    def handler(when: datetime, days: int, code: str, other) -> None: ...

    settings.TIME_ZONE = "Europe/Berlin"
    given = {"when": "2027-01-01T06:00", "days": "7", "code": 8, "other": "9"}
    when = datetime(2027, 1, 1, 5, tzinfo=UTC)

    assert read_arguments(handler, given) == {"when": when, "days": 7, "code": "8", "other": "9"}
    with pytest.raises(ParseError, match=r"'days'.*7\.5"):
        read_arguments(handler, {"days": 7.5})


def test_a_datetime_stays_naive_without_time_zone_support(settings):
    settings.USE_TZ = False

    assert read_argument(taking(datetime), "value", "2027-02-28 03:00") == datetime(2027, 2, 28, 3)


def test_a_form_keeps_unchanged_values_and_reads_the_others(declare, settings):
    settings.TIME_ZONE = "Europe/Berlin"

    @declare
    def remind(start: datetime, end: datetime, days: int, note: str) -> None: ...

    start = datetime(2027, 1, 1, tzinfo=ZoneInfo("Asia/Tokyo"))
    original = {"start": start, "end": start, "days": "7", "note": "a\r\nb"}
    data = {f"arg-{name}": format_input_text(value) for name, value in original.items()}
    form = ArgumentsForm(remind.definition, original, data | {"arg-end": "2027-02-28 03:00"})

    assert form.is_valid()
    read = form.cleaned_data["arguments"]
    assert read == original | {"end": datetime(2027, 2, 28, 2, tzinfo=UTC), "days": 7}
    assert (read["start"].tzinfo.key, read["end"].tzinfo.key) == ("Asia/Tokyo", "Europe/Berlin")


def test_a_job_as_code_enqueues_one_like_it():
    arguments = {"value": [Decimal("1.5"), datetime(2026, 1, 1, tzinfo=ZoneInfo("UTC"))]}

    code = format_enqueue_code("tests.echo", jobs.echo.definition, arguments, tenant=7)

    scope: dict = {}
    exec(code.replace(".enqueue(", ".prepare("), scope)  # noqa: S102
    assert "echo.using(tenant=7).enqueue(" in code


def test_a_job_without_a_declaration_is_enqueued_by_its_name():
    code = format_enqueue_code("shop.gone", None, {"order-id": 7}, tenant=0)

    assert code == "from django_pgjobs import enqueue\n\nenqueue('shop.gone', {'order-id': 7})"


@pytest.mark.parametrize(
    ("annotation", "text", "expected"),
    [
        (list[Decimal], "[1.10, 2]", [Decimal("1.10"), Decimal(2)]),
        (
            dict[str, Decimal | None],
            '{"a": 0.1234567890123456789012}',
            {"a": Decimal("0.1234567890123456789012")},
        ),
        (list[int], "[12345678901234567891.0]", [12345678901234567891]),
        (list[int | float], "[1.0, 1.10]", [1.0, 1.1]),
    ],
    ids=["list", "dict", "int", "float"],
)
def test_a_number_in_json_keeps_its_digits(annotation, text, expected):
    assert repr(read_argument(taking(annotation), "value", text)) == repr(expected)


def test_a_huge_exponent_is_not_expanded():
    with pytest.raises(ParseError, match="inf"):
        read_argument(taking(list[int]), "value", "[1e5000]")


@pytest.mark.parametrize(
    ("annotation", "value"), [(str, True), (str, ["a"]), (list[str], {"a": 1})]
)
def test_a_json_value_of_another_shape_is_rejected(annotation, value):
    with pytest.raises(ParseError, match="value"):
        read_arguments(taking(annotation), {"value": value})


def test_code_unpacks_names_that_are_not_identifiers():
    code = format_enqueue_code(
        jobs.collect.name, jobs.collect.definition, {"reply-to": 1, "cc": 2}
    )

    assert code.endswith("collect.enqueue(**{'reply-to': 1, 'cc': 2})")


def test_the_annotation_of_kwargs_applies_to_each_of_them():
    def handler(**prices: Decimal) -> None: ...

    assert read_argument(handler, "tea", "1.10") == Decimal("1.10")


def test_a_space_does_not_split_a_list_of_strings():
    assert read_argument(taking(list[str]), "value", "New York, Rome") == ["New York", "Rome"]


def test_the_choice_with_the_same_case_wins():
    assert read_argument(taking(Literal["m", "M"]), "value", "M") == "M"


@pytest.mark.parametrize(
    ("annotation", "current"), [(int | str, "7"), (int | Decimal, Decimal(7))]
)
def test_in_a_union_an_edited_value_keeps_its_type(annotation, current):
    assert type(read_argument(taking(annotation), "value", "8", current)) is type(current)


def test_an_empty_value_decides_before_the_default():
    def handler(code=0): ...

    assert read_argument(handler, "code", "8", current="") == "8"


@pytest.mark.parametrize(
    ("annotation", "value", "meant"),
    [
        (int, None, None),
        (float, 2**53 + 1, 2**53 + 1),
        (str, uuid.UUID(int=7), str(uuid.UUID(int=7))),
        (datetime, datetime(2027, 1, 1), datetime(2027, 1, 1, tzinfo=UTC)),
    ],
)
def test_a_decoded_value_is_adapted_without_loss(settings, annotation, value, meant):
    settings.TIME_ZONE = "UTC"

    assert read_arguments(taking(annotation), {"value": value}) == {"value": meant}


def test_an_offset_is_kept_without_time_zone_support(settings):
    settings.USE_TZ = False

    read = read_argument(taking(datetime), "value", "2027-02-28T03:00+02:00")

    assert read == datetime(2027, 2, 28, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("value", "text"), [("$set", "$set"), (["é", None], '["é", null]'), ((1,), "(1,)")]
)
def test_a_value_is_displayed_without_escapes_or_tags(value, text):
    assert display(value) == text


@pytest.mark.parametrize(
    "value", [{"a": uuid.UUID(int=7)}, (time(3),), {timedelta(1)}, frozenset({date.min})], ids=repr
)
def test_code_imports_the_types_of_nested_values(value):
    code, scope = format_enqueue_code("shop.gone", None, {"value": value}), {}

    exec(code.replace("enqueue(", "call = ("), scope)  # noqa: S102

    assert scope["call"] == ("shop.gone", {"value": value})


def test_code_has_only_the_options_that_differ_from_the_declaration(declare):
    @declare(name="local", priority=5, max_attempts=2)
    def local(): ...

    options = {"queue": "default", "priority": 0, "max_attempts": 2, "expires": timedelta(1)}
    code = format_enqueue_code("local", local.definition, {}, **options)

    assert code.startswith("import datetime")
    assert code.endswith("enqueue('local', {}, priority=0, expires=datetime.timedelta(days=1))")


class Speed(TextChoices):
    FAST = "x", "Express delivery"


def test_the_error_for_a_label_names_its_value():
    def ship(speed: Speed):
        pass

    with pytest.raises(ParseError, match=r"label.*'x'"):
        read_argument(ship, "speed", "express delivery")
