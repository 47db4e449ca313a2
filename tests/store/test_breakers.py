"""The statements of circuit breakers: each applies only to its own breaker and state."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.models import Breaker
from django_pgjobs.store.gates import breakers
from django_pgjobs.store.steps import step_rows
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
    assert [job for job in keyed if step_rows.is_breaker_open(connection, job, keyed[job])] == [
        down
    ]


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


def test_each_option_can_change_alone():
    options = {
        "failure_ratio": 0.5,
        "minimum": 9,
        "period": HOUR / 2,
        "cooldown": HOUR / 4,
        "probes": 1,
    }
    for name in options:
        for factor in (1, 2):
            options[name] *= factor
            declared = breakers.DeclaredBreaker(name="bank", job_names=["pay"], **options)

            assert breakers.declare_breakers(connection, [declared], known=["pay"]) == []
            assert Breaker.objects.values(*options).get() == options


def test_closing_records_who_did_it_and_ends_the_outage():
    for name in ("bank", "shop"):
        breaker(name, "open")
    change = breakers.BreakerChange(
        name="bank",
        from_states=["open"],
        state="closed",
        reason="Up.",
        changed_by="anna",
        pause=HOUR,
    )

    assert breakers.change_breaker(connection, change, now=FUTURE)

    columns = "name, reason, changed_by, changed_at, opened_at, retry_at"
    assert select(columns, "breakers", "state = 'closed'") == [
        ("bank", "Up.", "anna", FUTURE, None, None)
    ]


def test_a_half_open_breaker_counts_all_its_probes_and_the_whole_outage():
    breaker("bank", "half_open", changed_at=PAST + HOUR)
    for hours in (0, 2, 3):
        rows.add_count("breaker bank", counted_at=PAST + hours * HOUR)

    (found,) = breakers.read_breakers(connection, now=PAST + 4 * HOUR)

    assert (found.failures, found.changed_for, found.retry_in) == (10, 4 * HOUR, -4 * HOUR)
    assert breakers.read_breakers(connection, now=PAST)[0].is_due


def test_the_next_probes_wait_for_the_cooldown():
    breaker("bank", "half_open", cooldown=HOUR)
    now = factories.server_now()

    assert [breakers.start_probes(connection, name="bank") for _ in range(2)] == [2, 0]
    assert Breaker.objects.get().retry_at >= now + HOUR


def test_a_key_without_failures_probes_for_its_whole_breaker():
    breaker("bank", "half_open")

    found = breakers.check_breakers(connection, {1: "bank/a"}, {1: "bank"})

    assert found == [breakers.WatchedJob(1, is_watched=False, is_held=False, is_probing_all=True)]


def test_a_recent_key_is_pruned_only_if_its_declaration_has_changed():
    breaker("bank", changed_at=PAST)
    for name, fields in {
        "new": {},
        "probing": {"state": "half_open", "retry_at": factories.server_now(), "probes": 9},
        "changed": {"probes": 9},
        "undeclared": {"state": "open", "keyed_by": "shop"},
    }.items():
        factories.BreakerFactory(name=name, job_names=[], **{"keyed_by": "bank"} | fields)

    assert breakers.prune_breakers(connection, kept=HOUR, retention=HOUR, limit=10) == 2
    assert select("name", "breakers") == ["bank", "new", "probing"]


def test_a_half_open_breaker_or_key_excuses_a_failure():
    breaker("bank", "half_open")
    breaker("shop/a", "half_open", keyed_by="shop", job_names=[])

    assert step_rows.is_breaker_open(connection, running_job().id, None)
    assert step_rows.is_breaker_open(connection, running_job(job_name="other").id, "shop/a")


def test_the_newest_probes_are_among_the_claimable_jobs_with_the_fewest_claims():
    factories.PausedQueueFactory(queue_name="paused")
    jobs = [blocked_job("breaker bank", claims=1) for _ in range(3)]
    blocked_job("breaker bank", claims=2)
    blocked_job("breaker bank", claims=1, max_attempts=1)
    blocked_job("breaker bank", claims=1, queue_name="paused")
    blocked_job("breaker shop", claims=1)

    breakers.release_newest_probes(connection, breaker="bank", limit=2)

    assert rows.pending_ids() == [job.id for job in jobs[1:]]


@pytest.mark.parametrize(("newest", "position"), [(False, 0), (True, 1)])
def test_a_urls_probe_is_its_oldest_or_its_newest_event(newest, position):
    jobs = [blocked_job("breaker host", meta={"url_digest": "a"}) for _ in range(2)]

    breakers.release_url_probes(connection, breaker="host", limit=1, newest=newest)

    assert rows.pending_ids() == [jobs[position].id]


@pytest.mark.parametrize(
    ("old", "new", "count"),
    [
        ("half_open", "open", 4),
        ("open", "half_open", 3),
        ("half_open", "closed", None),
        ("closed", "open", None),
    ],
)
def test_failed_probes_are_counted_until_a_breaker_closes(old, new, count):
    breaker("bank", old, failed_probes=3)
    change = breakers.BreakerChange(name="bank", from_states=[old], state=new, reason="")

    breakers.change_breaker(connection, change)

    assert select("failed_probes", "breakers") == [count]
