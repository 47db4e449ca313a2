"""Declarations of breakers and retry budgets."""

from __future__ import annotations

from datetime import timedelta
from itertools import permutations

import pytest

from django_pgjobs import Breaker, RetryBudget
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.exceptions import InvalidHandler

SECOND = timedelta(seconds=1)
MINUTE = timedelta(minutes=1)


def noop():
    pass


def other():
    pass


def define(name="x", function=noop, **options):
    return JobDefinition(name=name, function=function, **options)


def test_a_name_stands_for_a_breaker_and_a_number_for_a_budget():
    definition = define(breaker="sendgrid", retry_budget=0.5)

    assert definition.breaker == Breaker(name="sendgrid")
    assert definition.retry_budget == RetryBudget(ratio=0.5)


@pytest.mark.parametrize(
    ("option", "value"),
    [
        *(("name", value) for value in ("", "a\x00", "\ud800", "x" * 201)),
        *(("failure_ratio", value) for value in (0, 1.5, float("nan"), True)),
        *(("minimum", value) for value in (0, 2**31)),
        *(("by", value) for value in (7, (7,))),
        ("probes", 1.5),
        *(("period", value) for value in (timedelta(0), timedelta(hours=2))),
        *(("cooldown", value) for value in (timedelta(0), timedelta(days=2))),
    ],
    ids=repr,
)
def test_an_invalid_breaker_is_rejected(option, value):
    with pytest.raises(InvalidHandler, match=f"{option} must") as raised:
        Breaker(**{"name": "x", option: value})

    assert repr(value) in str(raised.value)


@pytest.mark.parametrize("values", [{"ratio": 0}, {"ratio": "1"}, {"minimum": 0}, {"period": 0}])
def test_an_invalid_budget_is_rejected(values):
    with pytest.raises(InvalidHandler, match=f"RetryBudget: {next(iter(values))} must be"):
        RetryBudget(**values)


@pytest.mark.parametrize("options", [{"breaker": 7}, {"retry_budget": "many"}])
def test_an_option_of_the_wrong_type_is_rejected(options):
    with pytest.raises(InvalidHandler, match=f"{next(iter(options))} must be a n"):
        define(**options)


def test_one_breaker_has_one_set_of_values():
    registry = Registry()
    registry.add(define("a", breaker="bank"))
    registry.add(define("b", other, breaker=Breaker(name="bank")))

    with pytest.raises(InvalidHandler, match=r"'c' and 'a' .*'bank'"):
        registry.add(define("c", other, breaker=Breaker(name="bank", probes=3)))

    (breaker,) = registry.breakers()
    assert (breaker.name, breaker.job_names) == ("bank", ["a", "b"])


# Retry budgets


BUDGET = RetryBudget(ratio=0.2, minimum=10, period=MINUTE)


@pytest.mark.parametrize(("successes", "retries"), [(0, 0), (0, 10), (100, 20), (1000, 200)])
def test_within_the_budget_no_retry_waits_longer(successes, retries):
    assert BUDGET.spread(successes=successes, retries=retries) == timedelta(0)


@pytest.mark.parametrize(
    ("successes", "retries", "spread"),
    [(0, 20, MINUTE), (100, 40, MINUTE), (100, 60, 2 * MINUTE), (0, 10**9, timedelta(hours=1))],
)
def test_retries_beyond_the_budget_are_spread_out(successes, retries, spread):
    assert BUDGET.spread(successes=successes, retries=retries) == spread


@pytest.mark.parametrize("key", [{"by": "host"}, {"per_tenant": True}], ids=str)
def test_the_name_of_a_keyed_breaker_has_no_slash(key):
    with pytest.raises(InvalidHandler, match="'/'"):
        Breaker("bank/eu", **key)


@pytest.mark.parametrize(
    ("first", "second"), list(permutations([Breaker("bank", per_tenant=True), "bank/eu"]))
)
def test_a_name_must_not_look_like_a_key_of_another_breaker(first, second):
    registry = Registry()
    registry.add(define(breaker=first))

    with pytest.raises(InvalidHandler, match="bank/eu"):
        registry.add(define("y", other, breaker=second))


def test_a_name_may_extend_that_of_a_breaker_without_keys():
    registry = Registry()

    registry.add(define(breaker="bank"))
    registry.add(define("y", other, breaker="bank/eu"))

    assert [one.name for one in registry.breakers()] == ["bank", "bank/eu"]


def test_the_default_tenant_has_its_own_key():
    assert Breaker("bank", per_tenant=True).name_for(0, {}) == "bank/tenant 0"


def test_the_registry_lists_a_breaker_with_all_its_options():
    options = {
        "failure_ratio": 0.9,
        "minimum": 4,
        "period": 5 * MINUTE,
        "cooldown": SECOND,
        "probes": 3,
    }
    registry = Registry()
    registry.add(define(breaker=Breaker("bank", **options)))

    (listed,) = registry.breakers()

    assert {name: getattr(listed, name) for name in options} == options


@pytest.mark.parametrize(
    "options",
    [
        {
            "name": "x" * 200,
            "failure_ratio": 1,
            "period": 60 * MINUTE,
            "cooldown": timedelta(days=1),
        },
        {"name": "x", "minimum": 1, "period": SECOND, "probes": 1_000_000},
    ],
    ids=["longest", "shortest"],
)
def test_the_bounds_of_a_breaker_are_accepted(options):
    assert Breaker(**options).period == options["period"]


def test_a_name_may_begin_like_that_of_a_keyed_breaker():
    registry = Registry()

    registry.add(define(breaker=Breaker("bank", per_tenant=True)))
    registry.add(define("y", other, breaker="banking", former_names="z"))

    assert [one.job_names for one in registry.breakers()] == [["x"], ["y", "z"]]


@pytest.mark.parametrize(("per_tenant", "name"), [(False, "bank/7"), (True, "bank/tenant 5,7")])
def test_the_key_of_an_omitted_argument_is_its_default(per_tenant, name):
    def pay(branch=7): ...

    breaker = Breaker("bank", by="branch", per_tenant=per_tenant)

    assert breaker.name_for(5, define("x", pay, breaker=breaker).encoded_arguments("{}")) == name
