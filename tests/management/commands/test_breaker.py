"""``pgjobs_breaker``: which breakers it changes."""

from __future__ import annotations

import json

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs import Breaker
from django_pgjobs.models import AuditEntry
from django_pgjobs.models import Breaker as StoredBreaker
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db


def states():
    keyed = StoredBreaker.objects.filter(keyed_by__isnull=False)
    return list(keyed.order_by("name").values_list("state", flat=True))


@pytest.fixture
def trip(declare):
    """Return a function that opens the breakers of some pairs of a tenant and a host."""

    @declare(breaker=Breaker("hooks", by="host", per_tenant=True, minimum=1))
    def post(*, host) -> None:
        raise ConnectionError

    def trip(*pairs):
        for tenant, host in pairs:
            post.using(tenant=tenant).enqueue(host=host)
        run_jobs(raise_errors=False)

    return trip


def test_an_open_breaker_blocks_its_jobs_until_it_is_closed(declare, capsys):
    charged = []

    @declare(breaker="bank")
    def charge() -> None:
        charged.append(1)

    charge.enqueue()

    call_command("pgjobs_breaker", "open", "bank", "--reason", "Maintenance.", "--json")
    run_jobs()
    assert charged == []
    assert json.loads(capsys.readouterr().out) == {"opened": ["bank"]}
    call_command("pgjobs_breaker", "close", "bank")
    run_jobs()

    assert charged == [1]
    assert AuditEntry.objects.filter(reason="Maintenance.").count() == 1


@pytest.mark.parametrize("name", ['hooks/tenant 1,"a.example"', "hooks (tenant 1, a.example)"])
def test_a_keys_breaker_is_found_by_its_name_or_as_it_is_displayed(trip, name):
    trip((1, "a.example"), (1, "b.example"))

    call_command("pgjobs_breaker", "probe", name)

    assert states() == ["half_open", "open"]


def test_a_label_of_two_breakers_is_refused(trip):
    trip((1, ["a,b"]), (1, ["a", "b"]))

    with pytest.raises(CommandError, match="ambiguous"):
        call_command("pgjobs_breaker", "close", "hooks (tenant 1, [a, b])")

    assert states() == ["open", "open"]


def test_a_tenant_selects_only_its_own_breakers(trip):
    trip((1, "a.example"), (1, "b.example"), (12, "a.example"))

    call_command("pgjobs_breaker", "close", "hooks (tenant 1, a.example)")
    call_command("pgjobs_breaker", "probe", "hooks", "--tenant", "1")

    assert sorted(states()) == ["closed", "half_open", "open"]
    assert StoredBreaker.objects.get(name__contains="tenant 12").state == "open"


@pytest.mark.parametrize("arguments", ["open hoks", "probe hooks", "close hooks --tenant 2"])
def test_a_breaker_that_cannot_be_changed_is_an_error(trip, arguments):
    trip((1, "a.example"))

    with pytest.raises(CommandError, match=arguments.split()[1]):
        call_command("pgjobs_breaker", *arguments.split())

    assert states() == ["open"]
