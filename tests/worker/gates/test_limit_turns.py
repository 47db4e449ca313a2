"""Tenants take turns at a limit, whichever process unblocks their jobs."""

from __future__ import annotations

from collections import Counter

import pytest

from django_pgjobs import Limit
from django_pgjobs.maintenance.unblocking.gates import GateKeeper
from django_pgjobs.store.execute import execute
from django_pgjobs.store.finish.finishing import Success, complete_jobs
from django_pgjobs.store.gates.admission import prune_uses
from tests import factories
from tests.store import rows
from tests.worker.turns import Turns, registry_of


def fill_line(connection, *, tenants=(1, 2), rate=1):
    """Return three workers whose limit is used up, with blocked jobs of each tenant."""
    registry = registry_of(limits=[Limit("api", per_hour=rate)])
    workers = [Turns(connection, registry, name) for name in "abc"]
    for tenant in tenants:
        factories.pending_jobs(20, tenant_id=tenant)
        workers[0].begin(20)
    return workers


def pass_period(connection):
    connection.execute(
        "UPDATE limit_uses SET used_at = used_at - interval '2 h', "
        "expires_at = expires_at - interval '2 h'"
    )


@pytest.mark.parametrize("count", [1, 3])
def test_a_tenant_that_keeps_enqueueing_keeps_its_turn(connection, count):
    served = []
    for worker in fill_line(connection)[:count] * (6 // count):
        factories.pending_job(tenant_id=2)
        assert worker.begin() == []
        pass_period(connection)
        prune_uses(connection, limit=10)
        timers = worker.unblocker._due
        timers["limit api"] = (0, timers["limit api"][1])
        served += [job.tenant_id for job in worker.begin()]

    assert served == [2, 1] * 3


@pytest.mark.parametrize("rate", [1, 2, 4])
def test_any_maintenance_process_continues_the_round(connection, rate):
    served = Counter()
    for worker in fill_line(connection, tenants=(1, 2, 3), rate=rate) * 2:
        pass_period(connection)
        GateKeeper(listen=False).run_once(connection, batch_size=10)
        worker.admission.prepare(connection)
        worker.places = rate
        jobs = [job for _ in range(rate) for job in worker.claims.claim(connection, rate)]
        served.update(job.tenant_id for job in worker.admission.admit(connection, jobs))

    assert served == dict.fromkeys((1, 2, 3), 2 * rate)


def test_only_the_last_use_is_kept_and_only_while_jobs_wait(connection):
    def count_kept():
        pass_period(connection)
        prune_uses(connection, limit=10)
        assert prune_uses(connection, limit=10) == []
        return connection.execute("SELECT FROM limit_uses").rowcount

    for worker in fill_line(connection):
        assert count_kept() == 1
        worker.unblocker.unblock_all(connection)
        assert worker.begin()
    connection.execute("DELETE FROM jobs_active WHERE status = 'blocked'")

    assert count_kept() == 0


API = "limit api"
ONE = Limit("api", concurrency=1)
ONE_WITH_RATE = Limit("api", concurrency=1, per_hour=1000)
OWN = Limit("own", per_hour=100, per_tenant=True)


def start_first(connection, *limits, tenants=(1, 2, 3, 4), **fields):
    """Return a worker and the first tenant's running job, behind which each tenant has a line."""
    worker = Turns(connection, registry_of(limits=limits))
    for tenant in tenants * 8:
        rows.blocked_job(API, tenant_id=tenant, held_cost=1, **fields)
    worker.admission.prepare(connection)
    worker.unblocker.unblock_all(connection)
    (job,) = worker.begin()
    return worker, job


def complete_without_unblocking(worker, job):
    success = Success(job.id, job.fence_token, None)
    complete_jobs(worker.connection, [success], worker_id=worker.name)


def use_up_own_limit(tenant):
    rows.add_use(OWN.gate_of(tenant, {}), used_at=rows.FUTURE, total=100, cost=100)


def sweep(worker, job):
    GateKeeper(listen=False).run_once(worker.connection, batch_size=10)


def finish(worker, job):
    worker.unblocker.unblock_after(worker.connection, [job])


def refuse_a_new_job(worker, job):
    factories.pending_job(tenant_id=1)
    assert worker.begin() == []


@pytest.mark.parametrize("limit", [ONE, ONE_WITH_RATE], ids=["concurrency", "both"])
@pytest.mark.parametrize("meta", [{}, {"prepaid": True}], ids=["job", "workflow"])
@pytest.mark.parametrize("unblock", [finish, sweep, refuse_a_new_job])
def test_any_process_gives_a_free_permit_to_the_next_tenant(connection, limit, meta, unblock):
    worker, job = start_first(connection, limit, meta=meta)
    served = []
    for _ in range(6):
        complete_without_unblocking(worker, job)
        unblock(worker, job)
        (job,) = worker.begin()
        served.append(job.tenant_id)

    assert served == [2, 3, 4, 1, 2, 3]


def test_the_manuals_example_of_a_line(connection):
    limit = Limit("api", concurrency=4, cost="cost")
    worker = Turns(connection, registry_of(limits=[limit]))
    factories.pending_jobs(4, tenant_id=3, payload={"cost": 1})
    first = worker.begin()
    line = [(1, 1), (1, 1), (2, 3), (3, 1)]
    a1, a2, b1, c1 = (
        rows.blocked_job(API, tenant_id=tenant, held_cost=cost, payload={"cost": cost}).id
        for tenant, cost in line
    )
    running = {}

    def start():
        jobs = {job.id: job for job in worker.begin()}
        running.update(jobs)
        return list(jobs)

    worker.end(first[0])
    sweep(worker, first[0])
    assert start() == [a1]
    worker.end(first[1])
    assert start() == []
    worker.end(*first[2:])
    assert start() == [b1]
    worker.end(running[a1])
    assert start() == [c1]
    worker.end(running[b1])
    assert start() == [a2]


def test_a_chain_of_single_jobs_shares_the_permit_with_a_backlog(connection):
    worker, job = start_first(connection, ONE, tenants=(1,))
    served = []
    for _ in range(8):
        if not served or job.tenant_id == 2:
            rows.blocked_job(API, tenant_id=2, held_cost=1)
        worker.end(job)
        (job,) = worker.begin()
        served.append(job.tenant_id)

    assert served == [2, 1] * 4


@pytest.mark.parametrize("limit", [ONE, ONE_WITH_RATE], ids=["concurrency", "both"])
def test_a_permit_passes_tenants_that_another_limit_refuses(connection, limit):
    worker, job = start_first(connection, limit, OWN)
    use_up_own_limit(2)
    use_up_own_limit(3)

    worker.end(job)

    assert [job.tenant_id for _ in range(3) for job in worker.begin()] == [4]


def test_a_permit_passes_a_tenant_whose_jobs_wait_for_their_group(connection):
    worker, job = start_first(connection, ONE)
    connection.execute("UPDATE jobs_active SET group_key = 'g' WHERE tenant_id = 2")
    rows.add_position("group 2/g", factories.running_job(tenant_id=2).id, 1)

    worker.end(job)

    assert [job.tenant_id for _ in range(2) for job in worker.begin()] == [3]


@pytest.mark.parametrize(("tenant", "held_cost"), [(2, None), (3, 1)])
def test_a_refused_job_that_had_no_turn_ends_none(connection, tenant, held_cost):
    worker, job = start_first(connection, ONE, OWN)
    use_up_own_limit(tenant)
    complete_without_unblocking(worker, job)
    factories.pending_job(tenant_id=tenant, held_cost=held_cost, priority=9)

    assert worker.begin() == []
    assert rows.select("tenant_id", "jobs_active", "status = 'pending'") == [2]


@pytest.mark.parametrize("concurrency", [None, 5])
def test_a_tenant_keeps_its_turn_at_a_rate_when_another_limit_refuses(connection, concurrency):
    worker, job = start_first(connection, Limit("api", per_hour=1, concurrency=concurrency), OWN)
    pass_period(connection)
    use_up_own_limit(2)
    worker.end(job)

    assert worker.begin() == []
    assert rows.select("tenant_id", "jobs_active", "status = 'pending'") == [2]


def test_a_workflow_that_passes_a_used_up_rate_takes_no_turn(connection):
    worker, job = start_first(connection, Limit("api", per_hour=1, concurrency=5))
    factories.pending_job(tenant_id=3, claims=1, meta={"prepaid": True})
    (resumed,) = worker.begin()
    pass_period(connection)

    worker.end(job, resumed)

    assert [job.tenant_id for job in worker.begin()] == [2]


def test_a_tenant_whose_queue_has_no_worker_does_not_keep_the_permit(connection):
    worker, job = start_first(connection, ONE)
    connection.execute("UPDATE jobs_active SET queue_name = 'other' WHERE tenant_id = 2")
    worker.end(job)
    keeper = GateKeeper(listen=False)

    for _ in range(2):
        keeper.run_once(connection, batch_size=10)

    assert len(worker.begin()) == 1


@pytest.mark.parametrize("obstacle", ["queue", "cap"])
def test_a_permit_passes_a_stalled_line_that_is_longer_than_a_batch(connection, obstacle):
    worker, job = start_first(connection, ONE, tenants=(1, 2))
    if obstacle == "queue":
        connection.execute("UPDATE jobs_active SET queue_name = 'other' WHERE tenant_id = 2")
    else:
        factories.TenantConfigFactory(tenant_id=2, max_concurrent_jobs=1)
        factories.running_job(tenant_id=2)
    worker.end(job)
    keeper = GateKeeper(listen=False)
    keeper.run_once(connection, batch_size=1)

    for _ in range(2):
        keeper.run_once(connection, batch_size=1)
        (job,) = worker.begin()
        assert job.tenant_id == 1
        worker.end(job)


def test_a_stalled_tenant_keeps_its_turn_at_a_rate(connection):
    worker, job = start_first(connection, Limit("api", per_hour=1), tenants=(1, 2))
    pass_period(connection)
    worker.end(job)
    keeper = GateKeeper(listen=False)

    for _ in range(2):
        keeper.run_once(connection, batch_size=1)

    assert set(rows.select("tenant_id", "jobs_active", "status = 'pending'")) == {2}


def test_a_single_tenant_records_no_turns(connection):
    worker, job = start_first(connection, ONE, tenants=(1,))
    worker.end(job)

    assert len(worker.drain()) == 7
    assert rows.select("gate", "limit_uses") == []


def test_turns_keep_the_meter_of_a_rate_that_is_lifted_for_a_while(connection):
    # In the future, as after the clock has gone back.
    rows.add_use(API, used_at=rows.FUTURE, total=50, cost=5)
    worker, job = start_first(connection, ONE)
    connection.execute("UPDATE limits SET per_period_override = 6")
    worker.end(job)

    assert len(worker.drain()) == 1


def test_a_locked_limit_does_not_fail_the_claim_of_a_job_refused_elsewhere(connection, connect):
    worker, job = start_first(connection, ONE)
    connection.execute("UPDATE jobs_active SET group_key = 'g' WHERE tenant_id = 2")
    rows.add_position("group 2/g", factories.running_job(tenant_id=2).id, 1)
    worker.end(job)
    other = connect()

    with other.transaction():
        execute(other, "gates/lock_gates", {"gates": [API], "timeout": "1s"})
        assert worker.begin() == []

    assert rows.select("tenant_id", "jobs_active", "held_by = 'group 2/g'") == [2]


def test_a_tenant_keeps_its_turn_when_the_limit_itself_refuses(connection):
    worker, job = start_first(connection, ONE)
    factories.pending_job(tenant_id=2, held_cost=1)
    assert worker.begin() == []

    worker.end(job)

    assert [job.tenant_id for job in worker.begin()] == [2]


def test_jobs_that_start_together_end_one_turn_each(connection):
    worker, job = start_first(connection, ONE, tenants=(1, 2))
    connection.execute("UPDATE limits SET at_a_time_override = 2")
    worker.end(job)
    jobs = [job for _ in range(2) for job in worker.claims.claim(connection, 2)]
    running = {job.tenant_id: job for job in worker.admission.admit(connection, jobs)}
    assert running.keys() == {1, 2}

    worker.end(running[1])

    assert [job.tenant_id for job in worker.begin()] == [2]


@pytest.mark.parametrize("limit", [ONE, ONE_WITH_RATE], ids=["concurrency", "both"])
def test_a_job_that_starts_out_of_turn_does_not_move_the_round(connection, limit):
    worker, job = start_first(connection, limit)
    complete_without_unblocking(worker, job)
    factories.pending_job(tenant_id=99)
    (job,) = worker.begin()

    worker.end(job)

    assert [job.tenant_id for job in worker.begin()] == [2]


@pytest.mark.parametrize("paused", ["queue", "tenant"])
def test_a_permit_passes_paused_jobs_without_waiting_for_maintenance(connection, paused):
    worker, job = start_first(connection, ONE, tenants=(1, 2))
    if paused == "queue":
        connection.execute("UPDATE jobs_active SET queue_name = 'bonus' WHERE tenant_id = 2")
        factories.PausedQueueFactory(queue_name="bonus")
    else:
        factories.TenantConfigFactory(tenant_id=2, max_concurrent_jobs=0)

    worker.end(job)

    assert [job.tenant_id for job in worker.begin()] == [1]


def test_maintenance_gets_past_a_long_paused_line_without_sleeping(connection, monkeypatch):
    monkeypatch.setattr("django_pgjobs.producer.gates.unblocking._PAUSED_AT_MOST", 1)
    worker, job = start_first(connection, ONE, tenants=(1, 2))
    factories.TenantConfigFactory(tenant_id=2, max_concurrent_jobs=0)
    complete_without_unblocking(worker, job)

    reports = [GateKeeper(listen=False).run_once(connection, batch_size=10) for _ in range(3)]

    assert [report.is_full for report in reports] == [True, True, False]
    assert [job.tenant_id for job in worker.begin()] == [1]


def test_a_paused_line_stays_blocked_if_no_other_tenant_waits(connection):
    worker, job = start_first(connection, ONE, tenants=(1,))
    factories.TenantConfigFactory(tenant_id=1, max_concurrent_jobs=0)

    worker.end(job)

    assert len(rows.pending_ids()) == 1


def test_turns_at_the_concurrency_count_toward_the_rate(connection):
    worker, job = start_first(connection, Limit("api", concurrency=1, per_hour=5))
    worker.end(job)

    assert len(worker.drain()) == 4
