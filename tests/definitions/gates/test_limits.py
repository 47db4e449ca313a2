"""Declaring limits and groups, and how a job's arguments select a gate."""

from __future__ import annotations

import pickle
from dataclasses import replace
from datetime import datetime, timedelta
from decimal import Decimal
from uuid import UUID

import pytest

from django_pgjobs.arguments.payloads import encode_payload
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.gates.exhaustion import LimitExhausted
from django_pgjobs.definitions.gates.limits import Limit
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.exceptions import InvalidHandler
from django_pgjobs.outcomes import without_group


def noop(customer: int = 0, *, size: int = 1) -> None:
    """Do nothing."""


def declare(name: str = "tests.noop", **options) -> JobDefinition:
    return JobDefinition(name=name, function=noop, **options)


@pytest.mark.parametrize(
    ("options", "values"),
    [
        ({}, ["concurrency", "per_second", "per_minute", "per_hour", "per_day"]),
        ({"per_minute": 1, "per_hour": 1}, ["per_minute", "per_hour"]),
        ({"concurrency": -1}, ["concurrency", "-1"]),
        ({"concurrency": [1]}, ["concurrency", "[1]"]),
        ({"concurrency": True}, ["concurrency", "True"]),
        ({"per_day": 2**31}, ["per_day", "2147483648"]),
        ({"concurrency": 1, "by": 7}, ["by ", "7"]),
        ({"concurrency": 1, "by": [7]}, ["by ", "7"]),
        ({"concurrency": 1, "cost": -1}, ["cost", "-1"]),
    ],
    ids=str,
)
def test_an_invalid_limit_is_rejected(options, values):
    with pytest.raises(InvalidHandler, match="'bank'") as raised:
        Limit("bank", **options)

    assert [value for value in values if value not in str(raised.value)] == []


@pytest.mark.parametrize("name", ["", "a/b", "a\n", "x" * 256, 7])
def test_an_invalid_name_is_rejected(name):
    with pytest.raises(InvalidHandler, match=r"name.*255"):
        Limit(name, concurrency=1)


@pytest.mark.parametrize("before", [None, 0, 3])
@pytest.mark.parametrize("after", [None, 0, 3])
def test_replace_changes_the_concurrency(before, after):
    limit = replace(Limit("a", concurrency=before, per_day=1), concurrency=after)

    assert replace(limit, per_day=2) == Limit("a", concurrency=after, per_day=2)


def test_replace_validates_the_new_limit():
    limit = Limit("a", concurrency=1)

    with pytest.raises(InvalidHandler, match="per_second"):
        replace(limit, concurrency=None)


def test_a_limit_can_be_pickled():
    limit = pickle.loads(pickle.dumps(Limit("a", concurrency=3, by="customer")))  # noqa: S301

    assert limit == Limit("a", concurrency=3, by="customer")
    assert replace(limit, concurrency=4).concurrency == 4


def test_a_pickle_with_further_fields_can_be_loaded():
    limit = Limit.__new__(Limit)
    limit.__setstate__(["a", 3, None, None, None, None, (), False, 1, 3, 3])

    assert limit == Limit("a", concurrency=3)


@pytest.mark.parametrize(
    ("options", "pattern"),
    [
        ({"limits": [7]}, r"limits .*\(7,\)"),
        ({"limits": 7}, "limits .*7"),
        ({"limits": [Limit("a", concurrency=1)] * 2}, "'a' .*twice"),
        ({"group_by": 7}, "group_by .*7"),
        ({"group_by": "account"}, "'account'"),
        ({"limits": [Limit("a", concurrency=1, cost="weight")]}, "'weight'"),
        ({"concurrency": "3"}, "concurrency .*'3'"),
    ],
    ids=str,
)
def test_invalid_options_are_rejected(options, pattern):
    with pytest.raises(InvalidHandler, match=pattern):
        declare(**options)


def test_two_jobs_cannot_declare_one_limit_with_different_numbers():
    registry = Registry()
    registry.add(declare("a", limits=Limit("bank", concurrency=1)))
    registry.add(declare("b", limits=Limit("bank", concurrency=1, by="customer")))

    with pytest.raises(InvalidHandler, match=r"'c' and 'b' .*'bank'"):
        registry.add(declare("c", limits=Limit("bank", concurrency=2)))


def test_a_registry_knows_each_limit_once():
    registry = Registry()
    bank = Limit("bank", concurrency=1, per_hour=9)
    for name in ("a", "b"):
        registry.add(declare(name, limits=[bank]))
    registry.add(declare("c", concurrency=3))

    declared = {limit.name: limit for limit in registry.limits()}

    assert set(declared) == {"bank", "c"}
    assert (declared["bank"].per_period, declared["bank"].period) == (9, timedelta(hours=1))
    assert (declared["c"].concurrency, declared["c"].per_period) == (3, None)


@pytest.mark.parametrize(
    ("options", "payload", "gate"),
    [
        ({}, "{}", "limit x"),
        ({"by": "customer"}, '{"customer": 7}', "limit x/7"),
        ({"by": "customer"}, "{}", "limit x/0"),
        ({"by": "customer"}, '{"customer": "7"}', "limit x/7"),
        ({"by": "customer"}, '{"customer": "007"}', 'limit x/"007"'),
        ({"by": ["customer", "size"]}, '{"customer": 7}', "limit x/7,1"),
        ({"by": "customer"}, '{"customer": {"b": 1, "aa": 2}}', 'limit x/{"aa":2,"b":1}'),
        ({"per_tenant": True}, "{}", "limit x/tenant 5"),
        ({"per_tenant": True, "by": "customer"}, "{}", "limit x/tenant 5,0"),
    ],
)
def test_arguments_select_a_gate(options, payload, gate):
    limit = Limit("x", concurrency=1, **options)
    arguments = declare(limits=[limit]).encoded_arguments(payload)

    assert limit.gate_of(5, arguments) == gate


def test_a_long_key_is_hashed():
    limit = Limit("x", concurrency=1, by="customer")
    one, other = (limit.gate_of(0, {"customer": "x" * 999 + end}) for end in "ab")

    assert one != other
    assert len(one) == len(other) == len("limit x/") + 64


@pytest.mark.parametrize(
    ("cost", "payload", "found"),
    [
        (3, "{}", 3),
        ("size", "{}", 1),
        ("size", '{"size": 9}', 9),
        ("size", '{"size": 0}', 0),
        ("size", '{"size": 900.25}', 901),
        ("size", '{"size": "900"}', 900),
        ("size", '{"size": {"$decimal": "900"}}', 900),
        ("size", '{"size": "NaN"}', 1),
        ("size", '{"size": {"$what": 9}}', 1),
        ("size", '{"size": -9}', 0),
        ("size", '{"size": 99999999999}', 2**31 - 1),
        ("size", '{"size": "many"}', 1),
        ("size", '{"size": true}', 1),
        ("size", "[7]", 1),
        ("size", "no JSON", 1),
        ("size", "[" * 100_000, 1),
    ],
    ids=lambda value: str(value)[:20],
)
def test_an_argument_can_set_the_cost(cost, payload, found):
    limit = Limit("x", concurrency=1, cost=cost)

    assert limit.cost_of(declare(limits=[limit]).encoded_arguments(payload)) == found


def test_a_group_is_named_by_its_arguments():
    assert declare().derive_group_key('{"customer": 7}') is None
    assert declare(group_by="customer").derive_group_key('{"customer": 7}') == "customer=7"
    assert declare(group_by=["customer", "size"]).derive_group_key("{}") == "customer,size=0,1"
    assert (
        len(declare(group_by="customer").derive_group_key(f'{{"customer": "{"x" * 999}"}}')) <= 255
    )


@pytest.mark.parametrize(
    ("values", "keys"),
    [
        ([7, "7", 7.0, Decimal("7.00")], 1),
        ([0, "0"], 1),
        ([2**63 - 1, str(2**63 - 1)], 1),
        ([1, 1.5, Decimal("1.5")], 2),
        ([[7], ["7"]], 2),
        ([{"9", 10}, {9, "10"}], 1),
        ([datetime.fromisoformat(at) for at in ("0001-01-01T00:00+01", "9999-12-31T23:30-01")], 2),
        ([Decimal("1.1"), Decimal("1.10")], 1),
        ([UUID(int=7), str(UUID(int=7))], 1),
        ([datetime.fromisoformat(f"2026-03-01T{time}") for time in ("12:00Z", "13:00+01")], 1),
        ([1, True, "01", "1.0", Decimal("1.00000000000000000001"), Decimal("1e999")], 6),
    ],
)
def test_a_value_has_one_key_however_it_is_written(values, keys):
    definition = declare(group_by="customer", unique_by="customer")
    payloads = [encode_payload({"customer": value}, max_bytes=999) for value in values]

    assert len(set(map(definition.derive_group_key, payloads))) == keys
    assert len(set(map(definition.derive_unique_key, payloads))) == keys


def test_an_exhausted_limit_does_not_hide_another_error_of_its_group():
    group = BaseExceptionGroup("both", [LimitExhausted("bank"), ValueError()])

    assert without_group(group) is group


def test_the_longest_exhaustion_of_nested_groups_applies():
    short, long = LimitExhausted("bank", 5), LimitExhausted("bank", 60)

    assert without_group(BaseExceptionGroup("", [short, BaseExceptionGroup("", [long])])) is long


@pytest.mark.parametrize("unit", ["second", "minute", "hour", "day"])
def test_a_rate_of_zero_is_declared_with_its_period(unit):
    declared = Limit("x" * 255, **{f"per_{unit}": 0}).declared

    assert (declared.per_period, declared.period) == (0, timedelta(**{f"{unit}s": 1}))


def test_the_concurrency_of_a_job_adds_to_its_limits():
    bank = Limit("bank", per_day=2**31 - 1)

    assert declare("a", limits=bank, concurrency=0).limits == (bank, Limit("a", concurrency=0))


@pytest.mark.parametrize(("extra", "is_hashed"), [("", False), ("x", True)])
def test_a_key_is_hashed_beyond_200_bytes(extra, is_hashed):
    gate = Limit("x", concurrency=1, by="customer").gate_of(0, {"customer": "é" * 99 + extra})

    assert ("é" not in gate) is is_hashed


def test_a_key_may_use_an_omitted_one_of_kwargs():
    def collect(**options): ...

    definition = JobDefinition(name="x", function=collect, group_by="customer")

    assert definition.derive_group_key("{}") == "customer=null"
