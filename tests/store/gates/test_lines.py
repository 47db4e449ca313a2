"""The rules of a limit's line: tickets, several limits, costly jobs and refunds."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob
from django_pgjobs.store.claim.claiming import find_work_left
from django_pgjobs.store.execute import execute
from django_pgjobs.store.gates import admission, unblocking
from django_pgjobs.store.gates.admission import GateRequest
from django_pgjobs.store.monitoring.gates import find_job_ahead
from django_pgjobs.store.monitoring.stuck import list_blocked_jobs
from tests import factories
from tests.factories import WORKER, LimitFactory, running_job
from tests.fixtures.workers import wait_until
from tests.store import calls, rows
from tests.store.rows import FUTURE, HOUR, PAST, ids, select

BANK, SHOP = "limit bank", "limit shop/1"
SECOND = timedelta(seconds=1)
MINUTE = 60 * SECOND


def blocked(gate=BANK, cost=1, **fields):
    return rows.blocked_job(gate, held_cost=cost, **fields)


def unblock(gate=BANK, now=PAST):
    """Return the ids of the jobs that become pending."""
    before = rows.pending_ids()
    unblocking.unblock_limits(connection, {gate: -1}, now=now)
    return [job_id for job_id in rows.pending_ids() if job_id not in before]


def claim():
    return sorted(calls.claim_jobs(connection, limit=100).jobs, key=lambda job: job.id)


def admit(job, *gates, cost=1, now=PAST):
    """Return the gate at which a claimed job is blocked, or None if it starts."""
    entries = [GateRequest(job.id, job.fence_token, gate, cost) for gate in gates or [BANK]]
    refusals = admission.admit_by_limits(connection.connection, entries, now=now)
    if not refusals:
        return None
    admission.block_jobs(connection, refusals, [job.fence_token], worker_id=WORKER)
    return refusals[0].gate


def rate(permits, period=MINUTE):
    LimitFactory(at_a_time=None, per_period=permits, period=period)


@pytest.mark.django_db
class TestTickets:
    def test_permits_are_handed_out_once(self):
        rate(2)
        jobs = [blocked() for _ in range(4)]

        assert (unblock(), unblock()) == (ids(jobs[:2]), [])
        claim()
        assert unblock() == []

    @pytest.mark.parametrize(("tenant", "refused"), [(1, "unblocked"), (2, "urgent")])
    def test_an_urgent_job_takes_only_its_own_tenants_turn(self, tenant, refused):
        LimitFactory()
        blocked(tenant_id=1)
        unblock()
        jobs = {"urgent": running_job(tenant_id=tenant, priority=9), "unblocked": claim()[0]}
        entries = [GateRequest(job.id, job.fence_token, BANK) for job in jobs.values()]

        refusals = admission.admit_by_limits(connection.connection, entries, now=PAST)

        assert ids(refusals) == [jobs[refused].id]

    def test_the_round_continues_after_jobs_that_have_not_started_yet(self):
        rate(1)
        jobs = [blocked(tenant_id=tenant) for tenant in (1, 1, 2)]
        unblock()
        connection.cursor().execute("UPDATE limits SET per_period = 2")

        assert unblock() == [jobs[2].id]

    def test_a_late_start_does_not_move_the_round_back(self):
        rate(2)
        rows.add_use(BANK, used_at=PAST - HOUR, last_tenant=0)
        jobs = [blocked(tenant_id=tenant) for tenant in (1, 2, 3, 4, 1, 2)]
        unblock()

        assert [admit(job) for job in reversed(claim())] == [None, None]
        assert select("job_id", "pgjobs_tickets") == []
        assert unblock(now=PAST + HOUR) == ids(jobs[2:4])

    @pytest.mark.parametrize(
        "other", [{"tenant_id": 2}, {"job_name": "other"}, {"priority": 1}], ids=str
    )
    def test_an_unclaimed_job_soon_holds_back_only_later_jobs_like_it(self, other):
        LimitFactory()
        blocked(), blocked()
        unblock()
        (limit,) = unblocking.unblock_limits(connection, {BANK: -1}, now=PAST)

        assert limit.opens_in < SECOND
        assert unblock(now=PAST + SECOND) == []
        assert [blocked(**other).id] == unblock(now=PAST + SECOND)

    def test_an_unclaimed_job_does_not_hold_back_another_queue(self):
        LimitFactory()
        jobs = blocked(queue_name="unserved"), blocked()

        assert unblock() + unblock(now=PAST + SECOND) == ids(jobs)

    def test_a_turn_that_comes_once_an_hour_is_kept_longer(self):
        rate(1, HOUR)
        blocked(tenant_id=1), blocked(tenant_id=2)
        unblock()

        assert unblock(now=PAST + SECOND) == []

    def test_a_job_that_an_old_worker_has_started_holds_back_nothing(self):
        LimitFactory()
        jobs = blocked(), blocked()
        unblock()
        claim()

        assert unblock(now=FUTURE) == [jobs[1].id]

    def test_a_deleted_job_holds_back_nothing_and_its_ticket_is_pruned(self):
        LimitFactory()
        first, second = blocked(), blocked()
        unblock()
        ActiveJob.objects.filter(id=first.id).delete()

        assert unblock() == [second.id]
        unblocking.prune_tickets(connection, limit=9)
        assert select("job_id", "pgjobs_tickets") == [second.id]


def test_processes_that_unblock_at_the_same_time_hand_out_a_permit_once(connect):
    LimitFactory()
    blocked(), blocked()
    first, second = connect(), connect()
    blockers = f"SELECT pg_blocking_pids({second.info.backend_pid})"

    with ThreadPoolExecutor() as pool, first.transaction():
        unblocking.unblock_limits(first, {BANK: -1}, now=PAST)
        other = pool.submit(unblocking.unblock_limits, second, {BANK: -1}, now=PAST)
        wait_until(lambda: other.done() or first.execute(blockers).fetchone()[0], "it has tried")

    assert other.result()[0].queues == []


def test_a_session_that_keeps_a_lines_lock_does_not_stop_the_line(connect):
    LimitFactory()
    job = blocked()
    stuck, other = connect(), connect(options="-c lock_timeout=10ms")

    with stuck.transaction():
        execute(stuck, "gates/lock_lines", {"gates": [BANK]})
        unblocking.unblock_limits(other, {BANK: -1})

    assert rows.pending_ids() == [job.id]


@pytest.mark.django_db
class TestSeveralLimits:
    @pytest.fixture
    def backlog(self):
        """Return a shop's jobs, of which the first has gone on to a full shared limit."""
        LimitFactory(), LimitFactory(name="shop")
        assert admit(running_job()) is None
        jobs = [blocked(SHOP) for _ in range(3)]
        unblock(SHOP)
        assert admit(*claim(), BANK, SHOP) == BANK
        return jobs

    @pytest.mark.parametrize("name", ["account", "shop"])
    @pytest.mark.parametrize("key", ["", "tenant "])
    def test_a_job_that_its_key_refuses_takes_nothing_from_a_shared_limit(self, name, key):
        LimitFactory(at_a_time=2), LimitFactory(name=name)
        keys = [f"limit {name}/{key}{number}" for number in (1, 1, 1, 2)]
        entries = [
            GateRequest(job.id, job.fence_token, gate)
            for job, own in [(running_job(), own) for own in keys]
            for gate in (BANK, own)
        ]

        refusals = admission.admit_by_limits(connection.connection, entries)

        assert [refusal.gate for refusal in refusals] == keys[1:3]

    def test_a_job_waits_for_its_key_before_its_tenant(self):
        LimitFactory(at_a_time=0), LimitFactory(name="shop", at_a_time=0)

        assert admit(running_job(), "limit bank/tenant 1", SHOP) == SHOP

    def test_a_new_backlog_sends_on_only_its_first_job(self):
        LimitFactory(at_a_time=0), LimitFactory(name="shop")
        jobs = running_job(), running_job()
        entries = [
            GateRequest(job.id, job.fence_token, gate) for job in jobs for gate in (BANK, SHOP)
        ]
        refusals = admission.admit_by_limits(connection.connection, entries, now=PAST)
        tokens = [job.fence_token for job in jobs]
        admission.block_jobs(connection, refusals, tokens, worker_id=WORKER)

        assert ([refusal.gate for refusal in refusals], unblock(SHOP)) == ([BANK, SHOP], [])

    def test_a_backlog_stays_at_its_key(self, backlog):
        assert unblock(SHOP) == unblock(SHOP, now=PAST + HOUR) == []
        assert not find_work_left(connection, None)

    @pytest.mark.parametrize(
        "other", [{"tenant_id": 2}, {"job_name": "other"}, {"priority": 1}], ids=str
    )
    def test_the_keys_other_jobs_get_past_that_backlog(self, backlog, other):
        assert [blocked(SHOP, **other).id] == unblock(SHOP, now=PAST + SECOND)

    def test_a_key_sends_on_as_many_jobs_as_it_has_permits(self, backlog):
        connection.cursor().execute("UPDATE limits SET at_a_time = 2 WHERE name = 'shop'")

        assert unblock(SHOP, now=PAST + SECOND) == [backlog[1].id]

    def test_operators_see_which_limit_the_backlog_waits_for(self, backlog):
        blocked(SHOP, job_name="other")

        lines = list_blocked_jobs(connection, gates_each=9, most=99)

        assert {line.gate: line.jobs for line in lines} == {BANK: 3, SHOP: 1}
        ahead = find_job_ahead(connection, SHOP, tenant_id=0, job_name=backlog[0].job_name)
        assert ahead == backlog[0].id

    @pytest.mark.parametrize(("waits_for", "reserved"), [(BANK, [SHOP]), (SHOP, [])])
    def test_a_starving_job_reserves_only_narrower_limits(self, waits_for, reserved):
        LimitFactory(), LimitFactory(name="shop")
        job = running_job(held_cost=1)
        rows.add_reservation(job.id)
        entries = [GateRequest(job.id, job.fence_token, gate) for gate in (BANK, SHOP)]

        admission.reserve_limits(
            connection, entries, {job.id: admission.Refusal(job.id, waits_for)}
        )

        assert select("gate", "pgjobs_reserved(now())") == reserved

    def test_an_old_workers_reservation_of_a_wider_limit_is_ignored(self):
        LimitFactory()
        costs = '{"limit bank": 1}'
        rows.add_reservation(blocked(SHOP).id, waits_for=SHOP, costs=costs, expires_at=FUTURE)

        assert admit(running_job()) is None


@pytest.mark.django_db
class TestCostlyJobs:
    @pytest.fixture
    def costly(self):
        """Return a job that needs 80 of 100 permits, while 50 are in use."""
        rate(100)
        rows.add_use(BANK, used_at=PAST - 30 * SECOND, total=50, cost=50, last_tenant=0)
        return blocked(cost=80, tenant_id=1)

    def test_new_jobs_take_only_what_does_not_delay_it(self, costly):
        gates = [admit(running_job(tenant_id=tenant), cost=10) for tenant in (2, 3, 4)]

        assert gates == [None, None, BANK]
        assert unblock(now=PAST + 32 * SECOND) == [costly.id]

    def test_other_tenants_blocked_jobs_do_too_without_taking_its_turn(self, costly):
        blocked(cost=10, tenant_id=1)
        blocked(cost=30, tenant_id=2)
        small = [blocked(cost=10, tenant_id=tenant) for tenant in (3, 3, 3)]

        assert unblock() == ids(small[:2])
        assert [admit(job, cost=10) for job in claim()] == [None, None]
        blocked(cost=10, tenant_id=4)
        assert unblock(now=PAST + 32 * SECOND) == [costly.id]

    def test_its_permits_are_kept_until_a_worker_claims_it(self, costly):
        later = PAST + HOUR
        unblock(now=later)
        blocked(cost=90, tenant_id=3)

        assert admit(running_job(tenant_id=2), cost=30, now=later) == BANK
        assert admit(*claim(), cost=80, now=later) is None

    def test_it_holds_up_no_one_while_its_tenant_is_paused(self, costly):
        factories.TenantConfigFactory(tenant_id=1, max_concurrent_jobs=0)

        assert admit(running_job(tenant_id=2), cost=30) is None
        assert blocked(cost=20, tenant_id=3).id in unblock()

    @pytest.mark.parametrize(("waited", "is_passed"), [(MINUTE, True), (2 * HOUR, False)])
    def test_most_of_a_budget_is_saved_only_after_a_period(self, waited, is_passed):
        rate(100, HOUR)
        rows.add_use(BANK, used_at=PAST - MINUTE, total=10, cost=10, last_tenant=0)
        costly = blocked(cost=95, tenant_id=1, scheduled_at=PAST - waited)
        blocked(cost=10, tenant_id=1, scheduled_at=PAST)
        small = blocked(cost=10, tenant_id=2)

        assert unblock() == ([small.id] if is_passed else [])
        assert admit(running_job(tenant_id=3), cost=10) == (None if is_passed else BANK)
        assert unblock(now=PAST + 2 * HOUR) == [costly.id]

    def test_a_resumed_workflow_has_paid_and_gives_no_way(self):
        LimitFactory(at_a_time=5, per_period=100, period=HOUR)
        rows.add_use(BANK, used_at=PAST - MINUTE, total=60, cost=60)
        resumed = blocked(cost=60, scheduled_at=PAST, claims=1, meta={"prepaid": True})

        assert unblock() == [resumed.id]

    def test_half_of_a_budget_is_saved_at_once(self):
        rate(100, HOUR)
        rows.add_use(BANK, used_at=PAST - 2 * MINUTE, total=10, cost=10)
        rows.add_use(BANK, used_at=PAST - MINUTE, total=60, cost=50, last_tenant=0)
        blocked(cost=50, tenant_id=1, scheduled_at=PAST)

        assert admit(running_job(tenant_id=2), cost=10) == BANK

    def test_concurrency_permits_add_up_too(self):
        LimitFactory(at_a_time=3)
        admit(running_job())
        writer = blocked(cost=3, tenant_id=1)

        assert admit(running_job(tenant_id=2)) == BANK
        assert find_job_ahead(connection, BANK, tenant_id=2, job_name="any") == writer.id


@pytest.mark.django_db
@pytest.mark.parametrize("gap", [SECOND, 0 * SECOND], ids=["later", "frozen clock"])
@pytest.mark.parametrize("refunded", [[0], [1], [2], [0, 2]], ids=str)
def test_a_refund_is_as_if_the_job_had_never_paid(gap, refunded):
    rate(10)
    entries = [
        GateRequest(job.id, job.fence_token, BANK, 3) for job in [running_job() for _ in "abc"]
    ]
    for number, entry in enumerate(entries):
        admission.admit_by_limits(connection.connection, [entry], now=PAST + number * gap)
    payments = [entry.payment for entry in entries]

    admission.refund_uses(connection.connection, [payments[number] for number in refunded])

    kept = [payment for number, payment in enumerate(payments) if number not in refunded]
    for time in (PAST + seconds * SECOND for seconds in (5, 61, 62, 63)):
        counted = sum(payment.uses for payment in kept if payment.paid_at > time - 61 * SECOND)
        assert select("uses", f"room_of_limit('{BANK}', '{time}')") == [10 - counted]
