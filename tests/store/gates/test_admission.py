"""Which claimed jobs get the permits of a limit, or reserve them while they wait."""

from __future__ import annotations

import pytest
from django.db import connection
from psycopg import errors
from psycopg.pq import TransactionStatus

from django_pgjobs.models import Limit
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish.finishing import UnsuccessfulEnding
from django_pgjobs.store.gates import admission, unblocking
from django_pgjobs.store.gates import admission as gates
from django_pgjobs.store.gates.admission import GateRequest, Refusal
from tests import factories
from tests.factories import WORKER, running_job
from tests.store import rows
from tests.store.rows import FUTURE, HOUR, OTHER, PAST, blocked_job, ids, select

pytestmark = pytest.mark.django_db

BANK, SHOP = "limit bank", "limit shop"
PREPAID = {"prepaid": True}
RATE = {"at_a_time": None, "per_period": 1, "period": HOUR}


def refusals(*jobs, gates=(BANK,), cost=1, now=PAST):
    entries = [GateRequest(job.id, job.fence_token, gate, cost) for job in jobs for gate in gates]
    return admission.admit_by_limits(connection.connection, entries, now=now)


def reserve(job, waits_for=SHOP):
    """Reject a job that has both limits, and return what it has reserved."""
    entries = [GateRequest(job.id, job.fence_token, gate, 2) for gate in (BANK, SHOP)]
    admission.reserve_limits(connection, entries, {job.id: Refusal(job.id, waits_for)})
    return select("gate, cost", "pgjobs_reserved(now())")


def test_permits_go_to_jobs_in_the_order_of_their_claim():
    factories.LimitFactory(at_a_time=3)
    older, urgent = running_job(), running_job()

    assert refusals(urgent, older, cost=2) == [Refusal(older.id, BANK, 2)]


def test_a_job_passes_the_line_if_it_has_waited_or_is_more_urgent():
    factories.LimitFactory(at_a_time=9)
    blocked_job(BANK, scheduled_at=PAST)
    resumed = running_job(meta=PREPAID)

    assert ids(refusals(running_job(held_cost=1), running_job(priority=1), resumed)) == [
        resumed.id
    ]


def test_a_resumed_workflow_passes_a_rate_and_its_line_unless_it_has_crashed():
    factories.LimitFactory(**RATE)
    blocked_job(BANK, scheduled_at=PAST)
    first, last, crashed = (running_job(meta=PREPAID, losses=losses) for losses in (0, 0, 1))

    assert ids(refusals(first, running_job(tenant_id=7), crashed, last)) == [crashed.id]
    assert select("cost, last_tenant", "limit_uses") == [(1, 7)]


@pytest.mark.parametrize("override", ["at_a_time_override", "per_period_override"])
def test_a_limit_of_zero_stops_even_a_job_that_needs_no_permit(override):
    factories.LimitFactory(per_period=1, **{override: 0})
    jobs = running_job(), running_job(meta=PREPAID)

    assert ids(refusals(*jobs, gates=[f"{BANK}/7"], cost=0)) == ids(jobs)


def test_a_job_waits_at_a_missing_limit_or_else_at_the_first_closed_one():
    factories.LimitFactory(at_a_time_override=0)
    job = running_job()
    assert refusals(job, gates=[BANK, SHOP]) == [Refusal(job.id, SHOP, 1, has_row=False)]

    factories.LimitFactory(name="shop", at_a_time_override=0)
    assert refusals(job, gates=[SHOP, BANK]) == [Refusal(job.id, BANK, 1)]


def test_uses_add_up_and_last_for_their_period_even_if_the_clock_goes_back():
    factories.LimitFactory(**RATE | {"per_period": 9})

    for now in (PAST, PAST - HOUR):
        assert refusals(running_job(), running_job(), cost=2, now=now) == []

    lasting = select("used_at, total, cost", "limit_uses", "expires_at >= used_at + '1 hour'")
    assert lasting == [(PAST, 4, 4), (PAST, 8, 4)]


@pytest.mark.parametrize(("left", "cost", "meta"), [(0, 0, {}), (3, 5, PREPAID)])
def test_a_job_that_passes_the_line_for_a_rate_takes_no_turn(left, cost, meta):
    factories.LimitFactory(at_a_time=1, per_period=9, period=HOUR)
    rows.add_use(BANK, total=9, cost=9 - left, last_tenant=1)
    blocked_job(BANK, tenant_id=2, held_cost=5)

    assert refusals(running_job(tenant_id=3, meta=meta), cost=cost) == []
    assert select("last_tenant", "limit_uses") == [1]


def test_a_rate_remembers_where_its_round_of_tenants_stopped():
    factories.LimitFactory(**RATE | {"per_period": 9})

    for tenants in [(1, 2), (3, 1), (1, 2, 2)]:
        refusals(*(running_job(tenant_id=tenant) for tenant in tenants))

    assert select("total, last_tenant", "limit_uses") == [(2, 2), (4, 1), (7, 2)]


@pytest.mark.parametrize("limit", [{"at_a_time": 2}, RATE | {"per_period": 2}])
def test_reserved_permits_are_kept_until_their_job_takes_them(limit):
    factories.LimitFactory(**limit)
    reserving, other = running_job(), running_job()
    rows.add_reservation(reserving.id, costs='{"limit bank": 2}', expires_at=FUTURE)
    blocked_job(BANK, tenant_id=7)

    unblocking.unblock_limits(connection, {BANK: 0})

    assert (rows.pending_ids(), ids(refusals(other))) == ([], [other.id])
    assert refusals(reserving, cost=2) == select("job_id", "pgjobs_reservations") == []


def test_a_job_reserves_earlier_limits_once_it_is_sent_back_and_forth():
    factories.LimitFactory(name="shop")
    job = running_job(held_cost=2)

    assert [reserve(job, gate) for gate in (SHOP, SHOP, BANK)] == [[], [], []]
    assert select("waits_for", "pgjobs_reservations") == [BANK]
    assert reserve(job) == reserve(job) == [(BANK, 2)]


@pytest.mark.parametrize(("opens_in", "reserved"), [(HOUR / 12, [(BANK, 2)]), (HOUR, [])])
def test_nothing_is_reserved_for_a_wait_of_over_ten_minutes(opens_in, reserved):
    factories.LimitFactory(name="shop", **RATE | {"period": opens_in})
    rows.add_use(SHOP, used_at=factories.server_now())
    job = running_job(held_cost=2)
    rows.add_reservation(job.id)

    assert reserve(job) == reserved


def test_only_what_no_longer_counts_is_pruned():
    job = running_job()
    for job_id, token, expires_at in [(job.id, job.fence_token, FUTURE), (OTHER, 1, PAST)]:
        rows.insert("job_seats", gate=BANK, fence_token=token, job_id=job_id, cost=1)
        rows.add_position("group 0/g", job_id, token)
        rows.add_reservation(job_id)
        rows.add_use(BANK, total=token, expires_at=expires_at)

    for prune, table in [
        (admission.prune_permits, "job_seats"),
        (admission.prune_positions, "job_places"),
        (admission.prune_reservations, "pgjobs_reservations"),
    ]:
        assert (prune(connection, limit=10), select("job_id", table)) == (1, [job.id])
    assert admission.prune_uses(connection, limit=10) == [BANK]
    assert select("expires_at", "limit_uses") == [FUTURE]


def test_each_value_of_a_limit_can_change_alone_and_maintenance_sees_it():
    seen = set()
    for values in [(1, 5, HOUR), (None, 5, HOUR), (None, 6, HOUR), (None, 6, 2 * HOUR)]:
        assert (
            admission.declare_limits(connection, [admission.DeclaredLimit("bank", *values)]) == []
        )
        assert select("at_a_time, per_period, period", "limits") == [values]
        seen.add(unblocking.list_limit_values(connection)["bank"])
    Limit.objects.update(at_a_time_override=0)

    assert len({*seen, unblocking.list_limit_values(connection)["bank"]}) == 5


def test_a_report_of_exhaustion_continues_only_a_streak_that_has_not_expired():
    job, earlier = running_job(), factories.server_now() - HOUR
    rows.add_use("exhausted bank", used_at=earlier, cost=3_600_000)
    rows.add_use("exhausted shop", used_at=earlier, cost=3_600_000, expires_at=PAST)
    attempt = {"id": job.id, "fence_token": job.fence_token, "outcome": Outcome.SNOOZED}
    endings = [
        UnsuccessfulEnding(**attempt, exhausted_gate=gate, exhausted_for=2 * HOUR)
        for gate in (BANK, SHOP)
    ]

    admission.exhaust_limits(connection, endings, worker_id=WORKER)

    hours = select(
        "gate, cost / 3600000", "limit_uses", "used_at > now() AND expires_at > used_at"
    )
    assert hours == [("exhausted bank", 4), ("exhausted shop", 2)]


def entry(job, gate=BANK, token=None) -> GateRequest:
    return GateRequest(job.id, token or job.fence_token, gate)


@pytest.mark.parametrize(
    "ask",
    [gates.admit_by_limits, gates.admit_by_groups],
)
def test_a_stale_token_admits_no_job(connection, ask):
    job = factories.running_job()

    assert [one.id for one in ask(connection, [entry(job, token=job.fence_token - 1)])] == [job.id]

    assert connection.execute("SELECT count(*) FROM job_seats").fetchone() == (0,)


def test_a_call_that_fails_leaves_no_transaction_open(connection):
    with pytest.raises(errors.InvalidDatetimeFormat):
        gates.admit_by_limits(connection, [entry(factories.running_job())], now="never")

    assert connection.info.transaction_status == TransactionStatus.IDLE


def test_a_claim_of_any_size_takes_no_more_than_1024_locks(connect):
    connection, other = connect(), connect()
    locks = (
        "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' "
        f"AND pid = {connection.info.backend_pid}"
    )
    with connection.transaction():
        entries = [GateRequest(1, 1, f"limit x/{number}") for number in range(10_000)]
        gates.admit_by_limits(connection, entries)

        assert other.execute(locks).fetchone() == (1024,)

    assert other.execute(locks).fetchone() == (0,)


def test_a_permit_takes_up_the_cost_of_its_job(connection):
    factories.LimitFactory(at_a_time=3)
    costly, other = factories.running_job(), factories.running_job()

    assert not gates.admit_by_limits(
        connection, [GateRequest(costly.id, costly.fence_token, BANK, 3)]
    )

    assert rows.ids(gates.admit_by_limits(connection, [entry(other)])) == [other.id]


def test_a_stale_token_takes_neither_a_free_permit_nor_a_turn(connection):
    factories.LimitFactory()
    job = factories.running_job(group_key="g")
    rows.add_position("group 0/g", job.id, 1)

    assert gates.admit_by_limits(connection, [entry(job, BANK, job.fence_token - 1)])
    assert gates.admit_by_groups(connection, [entry(job, "group 0/g", job.fence_token - 1)])

    assert rows.select("place", "job_places") == [1]


def test_a_job_waits_only_behind_earlier_jobs_of_its_tenant_and_limit(connection):
    for name in ("bank", "shop"):
        factories.LimitFactory(name=name, at_a_time=None, per_period=10)
    rows.blocked_job(BANK, scheduled_at=rows.PAST)
    behind = factories.running_job(scheduled_at=rows.PAST)
    rows.blocked_job(BANK, scheduled_at=rows.PAST)
    rows.blocked_job(BANK)
    others = [
        entry(factories.running_job(tenant_id=7)),
        entry(factories.running_job(), "limit shop"),
    ]

    assert rows.ids(gates.admit_by_limits(connection, [entry(behind), *others])) == [behind.id]

    uses = rows.select("gate, cost, last_tenant", "limit_uses")
    assert uses == [(BANK, 1, 7), ("limit shop", 1, 0)]


def test_a_reservation_comes_first_but_only_at_its_own_limit(connection):
    factories.LimitFactory()
    other, reserving, elsewhere = (factories.running_job() for _ in range(3))
    rows.add_reservation(reserving.id, costs='{"limit bank": 1}', expires_at=rows.FUTURE)
    rows.add_reservation(elsewhere.id, costs='{"limit mail": 1}', expires_at=rows.FUTURE)

    refused = gates.admit_by_limits(connection, [entry(other), entry(reserving)])

    assert rows.ids(refused) == [other.id]


def test_a_job_that_costs_more_than_its_limit_uses_only_one_period(connection):
    factories.LimitFactory(at_a_time=None, per_period=3)
    job = factories.running_job()

    assert not gates.admit_by_limits(connection, [GateRequest(job.id, job.fence_token, BANK, 9)])
    assert rows.select("cost", "limit_uses") == [3]


def test_a_resumed_workflow_uses_none_of_the_rate(connection):
    factories.LimitFactory(at_a_time=None, per_period=3)
    jobs = [factories.running_job(meta={"prepaid": True}), factories.running_job()]

    assert not gates.admit_by_limits(connection, [entry(job) for job in jobs])
    assert rows.select("cost", "limit_uses") == [1]
