"""Limits and groups as they are declared, and which line a job's arguments lead to."""

from __future__ import annotations

from datetime import datetime, timedelta
from decimal import Decimal
from uuid import UUID

import pytest

from django_pgjobs.definitions.arguments.payloads import encode_payload
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.gates.limits import Limit
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.exceptions import InvalidHandler


def noop(customer: int = 0, *, size: int = 1) -> None:
    """Do nothing."""


def declare(name: str = "tests.noop", **options) -> JobDefinition:
    return JobDefinition(name=name, function=noop, **options)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({}, "give at_a_time, one of per_second, per_minute, per_hour, per_day, or both."),
        ({"per_minute": 1, "per_hour": 1}, "give at_a_time, one of"),
        ({"at_a_time": -1}, "at_a_time must be a whole number from 0, not -1."),
        ({"at_a_time": True}, "at_a_time must be a whole number from 0, not True."),
        ({"per_day": 2**31}, "per_day must be a whole number from 0, not 2147483648."),
        ({"at_a_time": 1, "by": 7}, "by must be the name of an argument, or several, not 7."),
        ({"at_a_time": 1, "by": [7]}, "by must be the name of an argument, or several"),
        ({"at_a_time": 1, "cost": -1}, "cost must be a whole number or the name of an argument"),
    ],
    ids=str,
)
def test_a_limit_that_makes_no_sense_is_refused(options, problem):
    with pytest.raises(InvalidHandler) as refused:
        Limit("bank", **options)

    assert str(refused.value).startswith(f"Limit: {problem}")


@pytest.mark.parametrize("name", ["", "a/b", "a\n", "x" * 256, 7])
def test_a_name_that_makes_no_sense_is_refused(name):
    with pytest.raises(InvalidHandler, match="a name must be text of 1 to 255 characters"):
        Limit(name, at_a_time=1)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"limits": [7]}, "limits must be a list of Limit, not (7,)."),
        ({"limits": 7}, "limits must be a list of Limit, not 7."),
        ({"limits": [Limit("a", at_a_time=1)] * 2}, "it has the limit 'a' twice."),
        ({"group_by": 7}, "group_by must be the name of an argument, not 7."),
        (
            {"group_by": "account"},
            "the handler has no argument 'account', by which its jobs are to be told apart.",
        ),
        (
            {"limits": [Limit("a", at_a_time=1, cost="weight")]},
            "the handler has no argument 'weight'",
        ),
        ({"at_a_time": "3"}, "at_a_time must be a whole number from 0, not '3'."),
    ],
    ids=str,
)
def test_options_that_make_no_sense_are_refused(options, problem):
    with pytest.raises(InvalidHandler) as refused:
        declare(**options)

    assert problem in str(refused.value)


def test_two_jobs_cannot_declare_one_limit_with_different_numbers():
    registry = Registry()
    registry.add(declare("a", limits=Limit("bank", at_a_time=1)))
    registry.add(declare("b", limits=Limit("bank", at_a_time=1, by="customer")))

    with pytest.raises(InvalidHandler, match="'c' and 'b' declare the limit 'bank' with"):
        registry.add(declare("c", limits=Limit("bank", at_a_time=2)))


def test_a_registry_knows_each_limit_once():
    registry = Registry()
    bank = Limit("bank", at_a_time=1, per_hour=9)
    for name in ("a", "b"):
        registry.add(declare(name, limits=[bank]))
    registry.add(declare("c", at_a_time=3))

    declared = {limit.name: limit for limit in registry.limits()}

    assert set(declared) == {"bank", "c"}
    assert (declared["bank"].per_period, declared["bank"].period) == (9, timedelta(hours=1))
    assert (declared["c"].at_a_time, declared["c"].per_period) == (3, None)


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
def test_arguments_lead_to_a_line(options, payload, gate):
    limit = Limit("x", at_a_time=1, **options)
    arguments = declare(limits=[limit]).encoded_arguments(payload)

    assert limit.gate_of(5, arguments) == gate


def test_a_long_key_is_told_from_others_by_a_hash():
    limit = Limit("x", at_a_time=1, by="customer")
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
def test_an_argument_may_say_what_a_job_takes(cost, payload, found):
    limit = Limit("x", at_a_time=1, cost=cost)

    assert limit.cost_of(declare(limits=[limit]).encoded_arguments(payload)) == found


def test_a_group_is_named_by_its_arguments():
    assert declare().group_of('{"customer": 7}') is None
    assert declare(group_by="customer").group_of('{"customer": 7}') == "customer=7"
    assert declare(group_by=["customer", "size"]).group_of("{}") == "customer,size=0,1"
    assert len(declare(group_by="customer").group_of(f'{{"customer": "{"x" * 999}"}}')) <= 255


@pytest.mark.parametrize(
    ("values", "keys"),
    [
        ([7, "7", 7.0, Decimal("7.00")], 1),
        ([Decimal("1.1"), Decimal("1.10")], 1),
        ([UUID(int=7), str(UUID(int=7))], 1),
        ([datetime.fromisoformat(f"2026-03-01T{time}") for time in ("12:00Z", "13:00+01")], 1),
        ([1, True, "01", "1.0", Decimal("1.00000000000000000001"), Decimal("1e999")], 6),
    ],
)
def test_a_value_has_one_key_however_it_is_written(values, keys):
    definition = declare(group_by="customer", unique_by="customer")
    payloads = [encode_payload({"customer": value}, max_bytes=999) for value in values]

    assert len(set(map(definition.group_of, payloads))) == keys
    assert len(set(map(definition.unique_key_of, payloads))) == keys
