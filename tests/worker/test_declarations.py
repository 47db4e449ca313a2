"""A worker stores the limits and hooks of its code, and applies them under every job name."""

from __future__ import annotations

from math import inf

from django_pgjobs import Breaker, Limit
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.store.gates.hooks import DeclaredHook
from django_pgjobs.worker.declarations import Declarations
from tests import factories
from tests.store.rows import HOUR, select
from tests.worker.turns import Turns, registry_of

BANK = Limit("bank", concurrency=1)


def test_a_limit_applies_to_jobs_with_a_former_name(connection):
    factories.pending_jobs(2, job_name="old")

    assert len(Turns(connection, registry_of(limits=(BANK,), former_names=("old",))).begin()) == 1


def test_a_locked_limit_is_stored_later(connection, connect, monkeypatch):
    factories.LimitFactory(at_a_time=5)
    declared, other = Declarations(registry_of(limits=(BANK,))), connect()
    with other.transaction():
        other.execute("SELECT FROM limits FOR UPDATE")
        declared.store_if_due(connection)
    monkeypatch.setattr("django_pgjobs.worker.declarations.monotonic", lambda: inf)

    declared.store_if_due(connection)

    assert select("at_a_time", "limits") == [1]


def test_a_deploy_replaces_every_option_of_a_hook(connection):
    old = DeclaredHook(job_name="pay", hook_name="warn", queue="default")
    new = DeclaredHook(
        job_name="pay",
        hook_name="refund",
        arguments=("order",),
        queue="money",
        priority=4,
        max_attempts=5,
        version=6,
    )

    for hooks in ([old], [new]):
        Declarations(Registry(), hooks.copy).store_if_due(connection)

    stored = select(
        "hook_name, arguments, queue_name, priority, max_attempts, version", "job_hooks"
    )
    assert stored == [("refund", ["order"], "money", 4, 5, 6)]


def test_debouncing_and_keyed_breakers_apply_under_a_former_name():
    breaker = Breaker("bank", per_tenant=True)

    declared = Declarations(
        registry_of(former_names=("old",), breaker=breaker, debounce=HOUR, unique_by=())
    )

    assert declared.debounced == set(declared.with_keyed_breaker) == {"old", "tests.noop"}
