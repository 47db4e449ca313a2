"""The statements of gates: ownership checks, and the rows that they leave behind.

Their combined behavior is tested in tests/worker/test_limits.py and test_groups.py.
"""

from __future__ import annotations

import re

import pytest
from psycopg import errors
from psycopg.pq import TransactionStatus

from django_pgjobs.models import ActiveJob, Limit
from django_pgjobs.schema.gate_names import PAUSE
from django_pgjobs.store.gates import admission as gates
from django_pgjobs.store.gates import unblocking
from django_pgjobs.store.gates.admission import Entry, Refusal
from django_pgjobs.store.gates.batches import prune_batches
from tests import factories
from tests.sql.statements import BY_NAME
from tests.store import rows

BANK = "limit bank"


def entry(job, gate=BANK, token=None) -> Entry:
    return Entry(job.id, token or job.fence_token, gate)


def block_jobs(connection, job, *, token=None, worker=factories.WORKER):
    refusals = [Refusal(job.id, BANK, 2)]
    return gates.block_jobs(connection, refusals, [token or job.fence_token], worker_id=worker)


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


def test_blocking_a_job_undoes_its_claim(connection):
    job = factories.running_job(attempt=2)

    assert block_jobs(connection, job) == [job.id]

    job.refresh_from_db()
    assert (job.status, job.held_by, job.held_cost) == ("blocked", BANK, 2)
    assert (job.attempt, job.claims, job.fence_token, job.locked_by) == (1, 1, None, None)


def test_only_the_owner_of_a_running_attempt_can_block_it(connection):
    job = factories.running_job()

    assert block_jobs(connection, job, token=job.fence_token - 1) == []
    assert block_jobs(connection, job, worker="worker-b") == []
    assert ActiveJob.objects.get().status == "running"


def test_a_job_that_started_before_keeps_its_first_start_time(connection):
    job = factories.running_job(attempt=2)
    ActiveJob.objects.update(started_at=job.created_at)

    block_jobs(connection, job)

    assert ActiveJob.objects.get().started_at == job.created_at


def test_a_locked_row_is_not_waited_for(connect):
    connection, other = connect(), connect()
    job = factories.running_job()
    with other.transaction():
        other.execute("SELECT FROM jobs_active FOR UPDATE")

        assert block_jobs(connection, job) == []


def test_a_claim_of_any_size_takes_no_more_than_1024_locks(connect):
    connection, other = connect(), connect()
    locks = (
        "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' "
        f"AND pid = {connection.info.backend_pid}"
    )
    with connection.transaction():
        entries = [Entry(1, 1, f"limit x/{number}") for number in range(10_000)]
        gates.admit_by_limits(connection, entries)

        assert other.execute(locks).fetchone() == (1024,)

    assert other.execute(locks).fetchone() == (0,)


class TestCosts:
    """Guards against implementations that would be correct but slow."""

    def test_the_tables_of_jobs_have_no_trigger(self, connection):
        """Each enqueue would pay for one, even if its condition were never true."""
        query = "SELECT tgname FROM pg_trigger WHERE tgrelid::regclass::text LIKE 'jobs%'"

        assert connection.execute(query).fetchall() == []

    def test_a_completion_learns_from_its_own_row_whether_others_wait(self):
        """A join with the deleted rows doubles its cost."""
        code = BY_NAME["finish/complete_jobs"].code
        _, _, result = code.rpartition("RETURNING")

        assert "batch_id" in result
        assert "JOIN" not in result
        assert not re.search("job_(dependencies|places|seats)", code)

    @pytest.mark.parametrize("name", ["gates/take_permits", "gates/unblock_limits"])
    def test_the_start_of_a_period_is_found_in_the_index(self, connection, name):
        """With clock_timestamp() in the condition, all older uses would be read."""
        text, parameters = BY_NAME[name].numbered
        connection.execute("SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off")
        connection.execute(f"PREPARE asked AS {text}")

        plan = connection.execute(f"EXPLAIN EXECUTE asked({','.join(['NULL'] * len(parameters))})")

        assert any(re.search("Index Cond: .*used_at >", line) for (line,) in plan)


def test_a_permit_takes_up_the_cost_of_its_job(connection):
    factories.LimitFactory(at_a_time=3)
    costly, other = factories.running_job(), factories.running_job()

    assert not gates.admit_by_limits(connection, [Entry(costly.id, costly.fence_token, BANK, 3)])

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

    assert not gates.admit_by_limits(connection, [Entry(job.id, job.fence_token, BANK, 9)])
    assert rows.select("cost", "limit_uses") == [3]


def test_a_job_is_unblocked_although_its_limit_was_lowered_below_its_cost(connection):
    factories.LimitFactory()
    job = rows.blocked_job(BANK, held_cost=9)

    unblocking.unblock_limits(connection, {BANK: 0})

    assert rows.pending_ids() == [job.id]


def test_a_resumed_workflow_uses_none_of_the_rate(connection):
    factories.LimitFactory(at_a_time=None, per_period=3)
    jobs = [factories.running_job(meta={"prepaid": True}), factories.running_job()]

    assert not gates.admit_by_limits(connection, [entry(job) for job in jobs])
    assert rows.select("cost", "limit_uses") == [1]


def test_a_probe_stays_one_behind_a_limit_but_not_behind_a_pause(connection):
    for gate in (BANK, f"{PAUSE}tests.noop"):
        job = factories.running_job(is_probe=True)
        gates.block_jobs(
            connection, [Refusal(job.id, gate)], [job.fence_token], worker_id=factories.WORKER
        )

    assert rows.select("held_by", "jobs_active", "is_probe") == [BANK]
    assert rows.select("gate", "pgjobs_gate_changes") == [BANK]


def test_a_job_that_leaves_a_stalled_line_gets_no_right_to_go_first(connection):
    rows.blocked_job(BANK, held_cost=1)

    unblocking.unblock_stalled(connection, {BANK: 0}, limit=10)

    assert rows.select("status, held_cost", "jobs_active") == [("pending", None)]


def test_an_override_of_a_rate_changes_the_value_that_maintenance_watches(connection):
    factories.LimitFactory(per_period=1)
    before = unblocking.list_limit_values(connection)

    Limit.objects.update(per_period_override=5)

    assert unblocking.list_limit_values(connection) != before


def test_an_old_batch_is_kept_while_it_has_an_unfinished_job(connection):
    unfinished, _ = factories.JobBatchFactory.create_batch(2, created_at=rows.PAST)
    factories.pending_job(batch_id=unfinished.id)

    prune_batches(connection, retention=rows.HOUR, limit=10)

    assert rows.select("id", "job_batches") == [unfinished.id]
