"""The statements of circuit breakers: each applies only to its own breaker and state."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store import breakers, steps
from tests import factories
from tests.factories import WORKER, running_job
from tests.store import rows
from tests.store.rows import FUTURE, HOUR, PAST, blocked_job, select

pytestmark = pytest.mark.django_db


def breaker(name, state="closed", **fields):
    opened = {} if state == "closed" else {"opened_at": PAST, "retry_at": PAST}
    return factories.BreakerFactory(name=name, state=state, **opened, **fields)


def test_a_breaker_changes_only_from_an_expected_state():
    breaker("bank", "open")
    change = breakers.BreakerChange(
        name="bank", from_states=["half_open"], state="closed", reason=""
    )

    assert not breakers.change_breaker(connection, change)


def test_probes_start_only_for_the_given_breaker_while_it_is_half_open():
    for name, state in [("a", "open"), ("b", "half_open"), ("c", "half_open")]:
        breaker(name, state)

    assert [breakers.start_probes(connection, name=name) for name in "abc"] == [0, 2, 2]


def test_a_probe_is_a_job_that_can_be_claimed():
    factories.QueueConfigFactory()
    for tenant, cap in [(1, 0), (2, 1)]:
        factories.TenantConfigFactory(tenant_id=tenant, max_concurrent_jobs=cap)
    jobs = [blocked_job("breaker bank", tenant_id=tenant) for tenant in (1, 2)]

    breakers.release_probes(connection, breaker="bank", limit=10)

    assert rows.pending_ids() == [jobs[1].id]


def test_a_breaker_releases_only_its_own_jobs():
    jobs = [blocked_job("breaker bank"), blocked_job("breaker shop")]

    breakers.release_held_jobs(connection, breaker="bank", limit=10)

    assert rows.pending_ids() == [jobs[0].id]


def test_only_a_jobs_own_open_breaker_holds_it_or_excuses_its_failure():
    breaker("bank")
    breaker("bank/up", keyed_by="bank", job_names=[])
    breaker("bank/down", "open", keyed_by="bank", job_names=[])
    breaker("shop", "half_open", job_names=["other"])
    keyed = {running_job().id: f"bank/{key}" for key in ("up", "down", "new")}
    up, down, _ = keyed

    found = breakers.check_breakers(connection, keyed, dict.fromkeys(keyed, "bank"))

    assert sorted((job.id, job.is_held) for job in found) == [(up, False), (down, True)]
    assert [job for job in keyed if steps.is_breaker_open(connection, job, keyed[job])] == [down]


def test_each_breaker_has_its_own_maximum_of_watched_keys():
    breaker("bank")
    breaker("bank/a", keyed_by="bank", job_names=[])
    breaker("shop")

    breakers.watch_breakers(connection, {"bank/b": "bank", "shop/a": "shop"}, most=1)

    watched = select("name, keyed_by", "breakers", "keyed_by IS NOT NULL")
    assert watched == [("bank/a", "bank"), ("shop/a", "shop")]


def test_outcomes_count_only_for_their_own_breaker():
    breaker("shop", "half_open", changed_at=FUTURE)
    rows.add_count("breaker shop")
    counts = [breakers.Outcomes("breaker bank", 1, 2)]

    totals = breakers.count_outcomes(
        connection, counts, periods=[HOUR], ages=[HOUR], worker_id=WORKER
    )

    assert totals == counts


def test_one_declaration_changes_each_breaker_separately():
    for name in "abc":
        breaker(name, job_names=[name])
    options = {"failure_ratio": 0.5, "minimum": 9, "period": HOUR, "cooldown": HOUR, "probes": 1}
    declared = [breakers.DeclaredBreaker(name=name, job_names=[name], **options) for name in "ab"]

    assert breakers.declare_breakers(connection, declared, known=["a", "b", "c"]) == []

    assert select("name, job_names, minimum", "breakers") == [("a", ["a"], 9), ("b", ["b"], 9)]


def test_only_closed_keys_without_recent_failures_are_pruned():
    breaker("bank")
    for name, state in [("open", "open"), ("failing", "closed"), ("recovered", "closed")]:
        breaker(name, state, keyed_by="bank", job_names=[], changed_at=PAST)
    rows.add_count("breaker failing")
    rows.add_count("breaker recovered", counted_at=PAST)

    breakers.prune_breakers(connection, kept=HOUR, retention=None, limit=10)

    assert select("name", "breakers") == ["bank", "failing", "open"]


def test_a_half_open_key_lets_only_its_probes_through():
    breaker("bank/a", "half_open", keyed_by="bank", job_names=[])
    probe, other = jobs = [running_job(is_probe=True).id, running_job().id]

    found = breakers.check_breakers(
        connection, dict.fromkeys(jobs, "bank/a"), dict.fromkeys(jobs, "bank")
    )

    assert {job.id: job.is_held for job in found} == {probe: False, other: True}


def test_a_failed_probe_keeps_the_start_of_the_outage():
    breaker("bank", "half_open")
    change = breakers.BreakerChange(
        name="bank", from_states=["half_open"], state="open", reason=""
    )

    breakers.change_breaker(connection, change)

    assert select("state, opened_at", "breakers") == [("open", PAST)]


def test_an_open_key_outlasts_the_retention_but_a_successful_one_does_not():
    breaker("bank")
    for state in ("open", "half_open", "closed"):
        breaker(state, state, keyed_by="bank", job_names=[], changed_at=PAST)
    success = breakers.Outcomes("breaker closed", 1, 0)
    breakers.count_outcomes(connection, [success], periods=[HOUR], worker_id=WORKER)

    breakers.prune_breakers(connection, kept=HOUR, retention=HOUR, limit=10)

    assert select("name", "breakers") == ["bank", "open"]


def test_failures_from_before_the_period_or_a_manual_close_are_not_counted():
    breaker("bank", changed_by="anna", changed_at=FUTURE)
    rows.add_count("breaker bank", counted_at=PAST)
    counts = [breakers.Outcomes("breaker bank", 1, 2)]

    totals = breakers.count_outcomes(
        connection, counts, periods=[HOUR], ages=[HOUR], worker_id=WORKER
    )

    assert totals == [breakers.Outcomes("breaker bank", 1, 0)]
