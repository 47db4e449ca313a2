"""Arguments are restored exactly from a jsonb column, or rejected with their path."""

from __future__ import annotations

import json
import math
import struct
from collections import OrderedDict, defaultdict
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from io import BytesIO
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from django.db.models import IntegerChoices, TextChoices
from django.test.utils import isolate_apps
from django.utils import translation
from django.utils.datastructures import MultiValueDict
from django.utils.functional import SimpleLazyObject, lazy, lazystr
from django.utils.safestring import mark_safe
from django.utils.translation import gettext_lazy, ngettext_lazy
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from django_pgjobs.arguments.codec import MAX_DEPTH
from django_pgjobs.arguments.payloads import (
    decode_payload,
    decode_value,
    encode_payload,
    encode_result,
    encode_value,
    stored_forms,
)
from django_pgjobs.arguments.typed_text import format_input_text
from django_pgjobs.definitions.privacy.encryption import upcast_arguments
from django_pgjobs.exceptions import InvalidPayload, PayloadTooLarge, UndecodablePayload
from django_pgjobs.models import ActiveJob

pytestmark = pytest.mark.quick

KIB_64 = 64 * 1024
BERLIN = ZoneInfo("Europe/Berlin")
# LMT has seconds; Lord Howe repeats half an hour; Dublin's winter time is its negative DST.
ZONES = [
    ZoneInfo(name)
    for name in (
        "UTC",
        "Europe/Berlin",
        "Europe/Dublin",
        "America/New_York",
        "Australia/Lord_Howe",
        "Africa/Monrovia",
        "Pacific/Apia",
    )
]


def through_jsonb(text):
    """Return ``text`` after a round trip through jsonb."""
    from django.db import connection

    with connection.cursor() as cursor:
        cursor.execute("SELECT %s::jsonb::text", [text])
        return cursor.fetchone()[0]


def round_trip(value):
    text = encode_payload({"value": value}, max_bytes=10**9)
    return decode_payload(through_jsonb(text))["value"]


def exact(value):
    """Return ``value`` with everything that ``==`` ignores: types, signs, zones, folds."""
    match value:
        case dict():
            seen = {key: exact(item) for key, item in value.items()}
        case list():
            seen = [exact(item) for item in value]
        case float():
            seen = value.hex()
        case Decimal():
            seen = value.as_tuple()
        case datetime():
            # A fold beside a zone shows in the offset.
            fold = value.fold if value.tzinfo is None else None
            zone = getattr(value.tzinfo, "key", None)
            seen = (value.replace(tzinfo=None, fold=0), zone, value.utcoffset(), fold)
        case time():
            seen = (value.replace(tzinfo=None, fold=0), value.utcoffset(), value.fold)
        case _:
            seen = value
    return type(value), seen


text = st.text(st.characters(blacklist_categories=["Cs"], blacklist_characters="\x00"))
offsets = st.integers(-86_399, 86_399).map(lambda seconds: timezone(timedelta(seconds=seconds)))
datetimes = st.datetimes(timezones=st.none() | st.sampled_from(ZONES) | offsets)
scalars = (
    st.none()
    | st.booleans()
    | st.integers()
    | st.integers(min_value=-(10**4000), max_value=10**4000)
    | st.floats(allow_nan=False, allow_infinity=False)
    | text
    | datetimes
    | st.builds(lambda value, fold: value.replace(fold=fold), datetimes, st.sampled_from([0, 1]))
    | st.dates()
    | st.times(timezones=st.none() | offsets)
    | st.timedeltas()
    | st.decimals(allow_nan=False, allow_infinity=False)
    | st.uuids()
)
keys = text | st.sampled_from(["", "$", "$dict", "$float", "$datetime", "$unknown", "a.b"])
values = st.recursive(
    scalars, lambda items: st.lists(items) | st.dictionaries(keys, items), max_leaves=12
)


@pytest.mark.django_db
@pytest.mark.slow
@settings(max_examples=300, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(values)
def test_every_accepted_value_round_trips(value):
    assert exact(round_trip(value)) == exact(value)


DELICATE = [
    1e16,
    1e22,
    1e300,
    1.7976931348623157e308,
    5e-324,
    -5e-324,
    2.2250738585072014e-308,
    0.1,
    -0.0,
    0.0,
    1.0,
    9007199254740993.0,
    9007199254740993,
    -(10**4000),
    2**63,
    True,
    Decimal("12.50"),
    Decimal("-0"),
    Decimal("1E+30"),
    Decimal("1E-30"),
    Decimal(1) / Decimal(3),
    UUID(int=0),
    timedelta.min,
    timedelta.max,
    timedelta(microseconds=-1),
    date.min,
    date.max,
    datetime.min,
    datetime.max,
    datetime(2026, 7, 1, tzinfo=UTC),
    datetime(2026, 7, 1, tzinfo=BERLIN),
    datetime(2026, 7, 1, 2, 30, fold=1),
    datetime(1930, 1, 1, tzinfo=ZoneInfo("Africa/Monrovia")),
    datetime(2026, 7, 1, tzinfo=timezone(timedelta(hours=-3, seconds=7))),
    time(23, 59, 59, 999999),
    time(2, 30, fold=1),
    time(2, 30, tzinfo=timezone(timedelta(hours=2))),
    time(2, 30, fold=1, tzinfo=UTC),
    "",
    "\x01\x1f\x7f\u2028",
    "\U0001d54f ≠ \\u0000 \\x00",
    "%s %% $1 ; --",
    [],
    {},
    [[], {}, [{}]],
    {"": {"": ""}},
    {"$float": "1.5"},
    {"$datetime": "2026-07-01"},
    {"$dict": {"$dict": {}}},
    {"$": None},
    {"$dict": 1},
    {"$float": 1, "$uuid": 2},
    {"a": {"$decimal": "NaN"}},
]


@pytest.mark.django_db
@pytest.mark.parametrize(
    "value",
    DELICATE,
    ids=[f"{number}-{type(value).__name__}" for number, value in enumerate(DELICATE)],
)
def test_a_value_that_json_or_postgresql_would_change_round_trips(value):
    assert exact(round_trip(value)) == exact(value)


@pytest.mark.django_db
@pytest.mark.parametrize("zone", ZONES, ids=lambda zone: zone.key)
@pytest.mark.parametrize("fold", [0, 1])
def test_times_around_a_dst_change_round_trip(zone, fold):
    starts = [
        datetime(2026, month, day) for month, day in [(3, 8), (3, 29), (4, 5), (10, 4), (10, 25)]
    ]
    instants = [
        (start + timedelta(minutes=15 * quarter)).replace(tzinfo=zone, fold=fold)
        for start in [*starts, datetime(2026, 11, 1), datetime(2011, 12, 30)]
        for quarter in range(-8, 32)
    ]

    returned = round_trip(instants)

    assert [exact(value) for value in returned] == [exact(value) for value in instants]
    assert [value.astimezone(UTC) for value in returned] == [
        value.astimezone(UTC) for value in instants
    ]


@pytest.mark.django_db
def test_the_deepest_accepted_nesting_comes_back():
    value = current = []
    for _ in range(MAX_DEPTH - 1):
        current.append([])
        current = current[0]

    assert round_trip(value) == value


@pytest.mark.django_db
def test_a_subclass_comes_back_as_its_base():
    class Celsius(float):
        def __float__(self):
            return 0.0

    class Shouted(str):
        __slots__ = ()

        def __str__(self):
            return self.upper()

    value = [mark_safe("<b>"), Shouted("low"), Celsius(36.6)]

    assert exact(round_trip(value)) == exact(["<b>", "low", 36.6])


@pytest.mark.django_db
def test_an_offset_of_an_unnamed_zone_comes_back_as_a_fixed_offset():
    class Odd(timezone.__base__):
        def utcoffset(self, instant):
            return timedelta(hours=5, minutes=45)

        def dst(self, instant):
            return None

        def tzname(self, instant):
            return "ODD"

    value = datetime(2026, 7, 1, tzinfo=Odd())

    assert round_trip(value) == value
    assert round_trip(value).tzinfo == timezone(timedelta(hours=5, minutes=45))


def test_the_text_is_an_object_of_the_arguments():
    text = encode_payload({"order_id": 7, "total": Decimal("9.90")}, max_bytes=KIB_64)

    assert json.loads(text) == {"order_id": 7, "total": {"$decimal": "9.90"}}


def test_an_argument_may_be_called_like_a_tag():
    arguments = {"$float": "not a number"}

    assert decode_payload(encode_payload(arguments, max_bytes=KIB_64)) == arguments


@pytest.mark.django_db
def test_one_value_comes_back():
    text = encode_value({"$uuid": [1e20]}, "result")

    assert decode_value(through_jsonb(text)) == {"$uuid": [1e20]}


class Color(Enum):
    RED = 1


class Level(IntEnum):
    LOW = 1


class Size(StrEnum):
    SMALL = "s"


@pytest.mark.django_db
def test_choices_come_back_as_their_values():
    state, stars = TextChoices("State", [("PAID", "paid")]), IntegerChoices("Stars", "ONE TWO")
    value = [state.PAID, stars.TWO, Level.LOW, {Size.SMALL: 1, state.PAID: 2}]

    assert exact(round_trip(value)) == exact(["paid", 2, 1, {"s": 1, "paid": 2}])


@pytest.mark.django_db
def test_a_lazy_translation_comes_back_in_the_active_language():
    yes = gettext_lazy("Yes")

    with translation.override("de"):
        assert exact(round_trip([yes, {yes: lazystr("")}])) == exact(["Ja", {"Ja": ""}])


def test_keys_that_translate_to_the_same_text_are_rejected():
    with translation.override("en"):
        value = {gettext_lazy("Yes"): 1, "Ja": 2}

    with translation.override("de"), pytest.raises(InvalidPayload) as caught:
        encode_payload({"value": value}, max_bytes=KIB_64)

    assert caught.value.argument == "value"


@pytest.mark.django_db
def test_a_simple_lazy_object_comes_back_as_its_value():
    values = ["token", 7, {"a": 1}, date(2026, 1, 1)]

    wrapped = [SimpleLazyObject(lambda value=value: value) for value in values]

    assert exact(round_trip(wrapped)) == exact(values)


@pytest.mark.django_db
def test_a_subclass_of_a_container_comes_back_as_its_base_class():
    class Rows(list): ...

    value = Rows([OrderedDict(a=1), defaultdict(list, b=[2])])

    assert exact(round_trip(value)) == exact([{"a": 1}, {"b": [2]}])


def nested(depth):
    value = []
    for _ in range(depth):
        value = [value]
    return value


def circular():
    value = []
    value.append(value)
    return value


REJECTED = [
    ("a\x00b", "value", "NUL"),
    ("\ud800", "value", "surrogate"),
    ([1, {"a": "\x00"}], "value[1]['a']", "NUL"),
    ({"k\x00": 1}, r"value['k\x00']", "NUL"),
    ({"\udfff": 1}, r"value['\udfff']", "surrogate"),
    (math.nan, "value", " nan"),
    ([math.inf], "value[0]", " inf"),
    ({"x": -math.inf}, "value['x']", "-inf"),
    (Decimal("NaN"), "value", "Decimal('NaN')"),
    (Decimal("sNaN"), "value", "Decimal('sNaN')"),
    (Decimal("-Infinity"), "value", "Decimal('-Infinity')"),
    ({b"x"}, "value[0]", "bytes"),
    ((1, b"x"), "value[1]", "bytes"),
    (b"x", "value", "bytes"),
    (object, "value", "type"),
    (MultiValueDict({"a": [1, 2]}), "value", "MultiValueDict"),
    (lazy(int, int)("7"), "value", "lazy"),
    (ngettext_lazy("%(n)d job", "%(n)d jobs", "n"), "value", "lazy"),
    ([lazystr("a\x00")], "value[0]", "NUL"),
    (SimpleLazyObject(bytes), "value", "bytes"),
    (1j, "value", "complex"),
    (Color.RED, "value", "Color.RED"),
    ({Color.RED: 1}, "value", "key of type Color"),
    ({1.5: 1}, "value", "key of type float"),
    ({10**5000: 1}, "value", "4,000"),
    ({"a": {None: 1}}, "value['a']", "key of type NoneType"),
    (10**4300, "value", "4,000"),
    (-(10**5000), "value", "4,000"),
    (time(1, tzinfo=timezone(timedelta(microseconds=1))), "value", "fraction"),
    (time(1, tzinfo=BERLIN), "value", "time zone"),
    (datetime(2026, 1, 1, tzinfo=timezone(timedelta(microseconds=1))), "value", "fraction"),
    (ActiveJob.objects.none(), "value", "list of primary keys"),
]


@pytest.mark.parametrize(
    ("value", "argument", "problem"),
    REJECTED,
    ids=[f"{number}-{type(row[0]).__name__}" for number, row in enumerate(REJECTED)],
)
def test_an_unsupported_value_is_rejected_with_its_path(value, argument, problem):
    with pytest.raises(InvalidPayload) as caught:
        encode_payload({"value": value}, max_bytes=KIB_64)

    assert str(caught.value).startswith(f"The argument {argument} ")
    assert problem in str(caught.value)
    assert caught.value.argument == argument
    str(caught.value).encode()


@isolate_apps("tests.app")
def test_a_model_instance_is_rejected_without_a_query():
    class Curious(ActiveJob):
        class Meta:
            app_label = "tests_app"
            proxy = True

        def __str__(self):
            return str(ActiveJob.objects.get(pk=self.pk))

    with pytest.raises(InvalidPayload, match=r"row\[0\] .*tests_app\.Curious"):
        encode_payload({"row": [Curious(id=3)]}, max_bytes=KIB_64)


def test_a_zone_without_a_name_is_rejected():
    # The smallest valid zone file: no transitions and one local time type.
    counts = struct.pack(">6l", 0, 0, 0, 0, 1, 4)
    kind = struct.pack(">lbb", 3600, 0, 0) + b"CET\0"
    zone = ZoneInfo.from_file(BytesIO(b"TZif" + bytes(16) + counts + kind))

    with pytest.raises(InvalidPayload, match=r"value .*time zone"):
        encode_payload({"value": datetime(2026, 1, 1, tzinfo=zone)}, max_bytes=KIB_64)


@pytest.mark.parametrize(
    "make",
    [
        circular,
        lambda: nested(20_000),
        lambda: nested(MAX_DEPTH),
        lambda: json.loads('{"a":' * MAX_DEPTH + "{}" + "}" * MAX_DEPTH),
    ],
    ids=["circular", "very deep", "one too deep", "dicts"],
)
def test_excessive_nesting_is_rejected(make):
    value = make()

    with pytest.raises(InvalidPayload) as caught:
        encode_payload({"value": value}, max_bytes=KIB_64)

    assert str(MAX_DEPTH) in str(caught.value)
    assert caught.value.argument == "value"


@pytest.mark.parametrize("name", ["a\x00b", "\ud800"])
def test_an_argument_name_that_cannot_be_stored_is_rejected(name):
    with pytest.raises(InvalidPayload) as caught:
        encode_payload({name: 1}, max_bytes=KIB_64)

    assert caught.value.argument == repr(name)
    str(caught.value).encode()


@pytest.mark.parametrize("character", ["x", "é"])
def test_the_limit_counts_the_bytes_of_the_text(character):
    count = (KIB_64 - len('{"small":1,"value":""}')) // len(character.encode())
    fits = {"small": 1, "value": character * count}
    encode_payload(fits, max_bytes=KIB_64)

    with pytest.raises(PayloadTooLarge) as caught:
        encode_payload({**fits, "value": character * (count + 1)}, max_bytes=KIB_64)

    assert caught.value.limit == KIB_64
    for part in (caught.value.size, KIB_64, "MAX_PAYLOAD_BYTES", "'value'"):
        assert str(part) in str(caught.value)


def test_a_huge_value_is_rejected_before_encoding():
    doubled = ["x"]
    for _ in range(40):
        doubled = [doubled, doubled]
    many = [["x" * 1_000_000] * 1_000] * 1_000

    # object() cannot be encoded, so reaching it would raise another error.
    for value in (doubled, many, {"a": doubled}, [object()] * 200_000, "\0" * 400_000):
        with pytest.raises(PayloadTooLarge, match=r"at least .*'value'.*65536"):
            encode_payload({"value": value}, max_bytes=KIB_64)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("[]", "The payload must be a JSON object, not a list"),
        ("{", "The payload cannot be decoded: JSONDecodeError"),
        ("{}{}", "The payload cannot be decoded: JSONDecodeError"),
        ('{"a": {"$new": 1}}', "The payload cannot be decoded: KeyError('$new')."),
        ('{"a": {"$uuid": "x"}}', "The payload cannot be decoded: ValueError"),
        ('{"a": {"$uuid": 1}}', "The payload cannot be decoded: "),
        ('{"a": {"$dict": 1}}', "The payload cannot be decoded: "),
        ('{"a": {"$datetime": null}}', "The payload cannot be decoded: "),
        ('{"a": {"$datetime": "2026-01-01T00:00:00+00:00[Mars/X]"}}', "The payload cannot be"),
        ('{"a": {"$datetime": "2026-01-01T00:00:00+00:00[Europe]"}}', "The payload cannot be"),
        ('{"a": {"$decimal": "x"}}', "The payload cannot be decoded: "),
        ('{"a": {"$timedelta": [1e300]}}', "The payload cannot be decoded: "),
        ('{"a": ' + "[" * 100_000 + "]" * 100_000 + "}", "The payload cannot be decoded: Recurs"),
    ],
    ids=lambda value: value[-50:],
)
def test_a_malformed_payload_is_undecodable(text, problem):
    with pytest.raises(UndecodablePayload) as caught:
        decode_payload(text)

    assert str(caught.value).startswith(problem)


def test_a_result_is_measured_in_bytes():
    text = "é" * 2**20
    assert encode_result(text, max_bytes=2**21 + 2) == f'"{text}"'
    with pytest.raises(PayloadTooLarge):
        encode_result(text, max_bytes=2**21 + 1)


@pytest.mark.parametrize(
    "value",
    [
        Decimal("1.50"),
        date(2026, 7, 1),
        datetime(2026, 7, 1),
        UUID(int=7),
        2.5,
        0,
        False,
        None,
        "7",
    ],
    ids=repr,
)
def test_a_search_for_its_text_finds_a_stored_value(value):
    assert json.loads(encode_value(value, "value")) in stored_forms(format_input_text(value))


@pytest.mark.parametrize("text", ["NaN", "Infinity"])
def test_a_search_has_no_number_that_postgresql_rejects(text):
    assert float not in map(type, stored_forms(text))


def test_arguments_of_a_newer_version_cannot_be_read():
    with pytest.raises(UndecodablePayload, match="version 2"):
        upcast_arguments(ActiveJob(job_name="tests.noop", payload={}, payload_version=2))


def test_stored_arguments_are_upcast_if_their_job_is_known(declare):
    @declare(payload_version=2, upcast=lambda old, version: {"cents": old["euros"] * 100})
    def pay(cents): ...

    rows = [
        ActiveJob(job_name=name, payload={"euros": 1}, payload_version=1)
        for name in (pay.name, "elsewhere")
    ]

    assert list(map(upcast_arguments, rows)) == [{"cents": 100}, {"euros": 1}]


def test_a_boolean_key_is_not_taken_for_an_integer():
    with pytest.raises(InvalidPayload, match="bool"):
        encode_value({True: "yes"}, "value")


@pytest.mark.parametrize(
    ("payload", "problem"),
    [([], "list"), ({}, "KeyError"), ({"euros": {"$encrypted": 7}}, "malformed")],
)
def test_stored_arguments_that_cannot_be_upcast_are_undecodable(declare, payload, problem):
    @declare(payload_version=2, upcast=lambda old, version: {"cents": old["euros"] * 100})
    def pay(cents): ...

    with pytest.raises(UndecodablePayload, match=problem):
        upcast_arguments(ActiveJob(job_name=pay.name, payload=payload, payload_version=1))


def test_a_decoding_error_does_not_quote_the_argument():
    with pytest.raises(UndecodablePayload) as caught:
        decode_payload('{"born": {"$date": "canary"}}')

    assert "canary" not in str(caught.value)


def test_an_escaped_tag_is_decoded():
    assert decode_payload(r'{"a": {"\u0024decimal": "1.5"}}') == {"a": Decimal("1.5")}
