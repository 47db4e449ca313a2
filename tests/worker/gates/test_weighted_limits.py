"""A limit's concurrency and its rate each count a job's cost, whatever the other one is."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs import Limit
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.operations import change_limit
from django_pgjobs.store.claim.claiming import find_work_left
from django_pgjobs.store.gates.admission import GateRequest, admit_by_limits
from django_pgjobs.store.gates.unblocking import unblock_limits
from django_pgjobs.store.monitoring.lists import list_limits
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.store import rows
from tests.store.rows import HOUR, PAST, blocked_job

pytestmark = pytest.mark.django_db

BANK = "limit bank"


@pytest.fixture
def weighted(declare):
    """Return a function that declares a job under a limit of 90,000 tokens an hour."""

    def weighted(**options):
        @declare(limits=Limit("llm", per_hour=90_000, cost="tokens", **options))
        def summarize(tokens: int): ...

        return summarize

    return weighted


@pytest.fixture
def nearly_used():
    """A limit with its whole concurrency of 5 free, and 10 of its rate of 90."""
    factories.LimitFactory(at_a_time=5, per_period=90, period=HOUR)
    rows.add_use(BANK, total=80, cost=80, last_tenant=2, used_at=factories.server_now())


def is_admitted(cost):
    job = factories.running_job()
    entry = GateRequest(job.id, job.fence_token, BANK, cost)
    return not admit_by_limits(connection.connection, [entry], now=PAST)


@pytest.mark.parametrize(
    ("declared", "override"),
    [
        pytest.param({"concurrency": 5}, {}, marks=pytest.mark.quick, id="declared"),
        pytest.param({}, {"concurrency": 2}, id="override"),
        pytest.param({"per_tenant": True}, {"concurrency": 2, "tenant": 7}, id="tenant"),
        pytest.param({"by": "tokens"}, {"concurrency": 2, "key": 20_000}, id="key"),
        pytest.param({}, {}, id="no concurrency"),
    ],
)
def test_a_rate_is_charged_the_whole_cost(weighted, declared, override):
    summarize = weighted(**declared)
    if override:
        change_limit("llm", **override)
    for _ in range(9):
        summarize.using(tenant=7).enqueue(20_000)

    assert len(run_jobs()) == 4
    advance(2 * HOUR)
    assert len(run_jobs()) == 4


@pytest.mark.parametrize("concurrency", [None, 5, 1_000_000])
def test_a_job_that_costs_more_than_the_whole_limit_runs(weighted, concurrency):
    weighted(concurrency=concurrency).enqueue(2_000_000)

    assert len(run_jobs()) == 1


def test_a_job_that_costs_more_than_the_whole_limit_uses_up_one_period(weighted):
    summarize = weighted(concurrency=5)
    for _ in range(3):
        summarize.enqueue(200_000)

    assert len(run_jobs()) == 1
    advance(2 * HOUR)
    assert len(run_jobs()) == 1


def test_the_admin_and_the_diagnosis_show_the_rate(weighted):
    summarize = weighted(concurrency=5)
    handles = [summarize.enqueue(20_000) for _ in range(5)]
    run_jobs()

    (row,) = list_limits(connection, [("llm", "lln")], walked=9, counted=9, limit=9, skipped=0)
    assert (row.inside, row.used, row.waiting) == (0, 80_000, 1)
    assert "90000 per 1 h" in diagnose(handles[-1].id).reasons[0]


def test_a_concurrency_is_charged_the_whole_cost_beside_a_lower_rate():
    factories.LimitFactory(at_a_time=100, per_period=10)

    assert is_admitted(50)
    assert rows.select("cost", "job_seats") == [50]
    assert rows.select("cost", "limit_uses") == [10]


def test_a_job_takes_no_more_permits_than_the_concurrency_has():
    factories.LimitFactory(at_a_time=5, per_period=90)

    assert is_admitted(20)
    assert rows.select("cost", "job_seats") == [5]


@pytest.mark.usefixtures("nearly_used")
@pytest.mark.parametrize(("cost", "fits"), [(10, True), (11, False)])
def test_a_blocked_job_stays_blocked_until_the_rate_has_its_cost(cost, fits):
    job = blocked_job(BANK, held_cost=cost)

    assert find_work_left(connection, None) is fits
    (limit,) = unblock_limits(connection, {BANK: 0})
    assert rows.pending_ids() == ([job.id] if fits else [])
    assert limit.opens_in > HOUR / 2


@pytest.mark.usefixtures("nearly_used")
def test_a_resumed_workflow_passes_a_job_that_waits_for_the_rate():
    blocked_job(BANK, held_cost=20, scheduled_at=PAST)
    resumed = blocked_job(BANK, held_cost=20, claims=1, meta={"prepaid": True})

    unblock_limits(connection, {BANK: 0})

    assert rows.pending_ids() == [resumed.id]


@pytest.mark.usefixtures("nearly_used")
def test_a_resumed_workflow_keeps_its_position_while_the_rate_has_room():
    first = blocked_job(BANK, held_cost=5, scheduled_at=PAST)
    blocked_job(BANK, held_cost=20, claims=1, meta={"prepaid": True})

    unblock_limits(connection, {BANK: 0})

    assert rows.pending_ids() == [first.id]


@pytest.mark.usefixtures("nearly_used")
def test_tenants_take_turns_at_the_rate_whichever_process_unblocks_them():
    jobs = [blocked_job(BANK, tenant_id=tenant, held_cost=10) for tenant in (1, 2, 3)]

    unblock_limits(connection, {BANK: 0})

    assert rows.pending_ids() == [jobs[2].id]
