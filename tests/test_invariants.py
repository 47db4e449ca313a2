"""The invariants hold for what the factories make, and each can be violated."""

from __future__ import annotations

from datetime import timedelta

import pytest

from tests import factories
from tests.invariants import check_invariants, invariants, make_ledger

MINUTE = timedelta(minutes=1)


def violated(connection, **options):
    return [violation.name.split()[0] for violation in check_invariants(connection, **options)]


def test_every_job_state_satisfies_the_invariants(connection):
    factories.pending_job()
    factories.scheduled_job()
    factories.failed_job(attempt=2)
    factories.running_job(attempt=3)
    factories.running_job(lease_expired_by=MINUTE)
    factories.completed_job()
    factories.dead_job()
    factories.cancelled_job()

    assert check_invariants(connection) == []


VIOLATIONS = {
    "I04": "INSERT INTO jobs_active (id, epoch, created_at, scheduled_at, status, job_name) "
    "SELECT id, 1, created_at, scheduled_at, 'scheduled', job_name FROM jobs_completed",
    "I05": "UPDATE job_attempts SET finished_at = started_at + interval '1 day' WHERE claim = 1",
    "I06": "DELETE FROM job_attempts WHERE claim = 2",
    "I07": "UPDATE jobs_completed SET max_attempts = 2 WHERE status = 'dead'",
    "I08": "UPDATE jobs_completed SET locked_by = NULL WHERE status = 'completed'",
    "I09": "UPDATE job_attempts SET outcome = 'snoozed' WHERE claim = 3",
    "I10": "UPDATE job_attempts SET fence_token = 7 WHERE claim < 3",
    "I11": "UPDATE job_attempts SET started_at = started_at - interval '1 day' WHERE claim = 2",
    "I14": "INSERT INTO tenant_config (tenant_id, max_concurrent_jobs) VALUES (5, 0)",
    "I15": "INSERT INTO cron_runs (schedule_id, slot_at, job_id) VALUES (1, now(), 0)",
    "I16": "UPDATE job_attempts SET tenant_id = 6",
    "I17": "UPDATE jobs_active SET fence_token = (SELECT max(fence_token) FROM job_attempts "
    "WHERE job_id = jobs_active.id) WHERE status = 'running'",
    "I01": "INSERT INTO ledger.enqueued VALUES (0, '')",
    "I02": "INSERT INTO ledger.rolled_back VALUES ('void')",
    "I03": "DELETE FROM ledger.enqueued",
    "I12": "INSERT INTO ledger.executed VALUES (1, 1, 'start')",
    "I13": "DELETE FROM ledger.executed",
    "I18": "INSERT INTO ledger.cancelled SELECT id, generation FROM jobs_active",
    "I19": "INSERT INTO limits (name, at_a_time) VALUES ('x', 1); "
    "INSERT INTO job_seats SELECT 'limit x/7', fence_token, id, 2 FROM jobs_active",
    "I20": "INSERT INTO limits (name, per_period) VALUES ('x', 1); "
    "INSERT INTO limit_uses SELECT 'limit x', now(), n, 1, now() FROM generate_series(1, 2) AS n",
    "I21": "INSERT INTO job_places SELECT 'group 0/k', n, id "
    "FROM jobs_active, generate_series(1, 2) AS n; UPDATE job_places SET place = -place",
    "I22": "INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants) "
    "SELECT jobs_completed.id, jobs_active.id, false, 'success' FROM jobs_completed, jobs_active",
    "L01": "UPDATE jobs_active SET lease_expires = now() - interval '1 hour' "
    "WHERE status = 'running'",
    "L02": "UPDATE jobs_active SET epoch = 0",
    "L03": "INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name, held_by) "
    "VALUES (1, now(), now(), 'blocked', 'tests.noop', 'limit x')",
}


@pytest.mark.parametrize("name", sorted(VIOLATIONS))
def test_a_violation_is_seen(connection, name):
    make_ledger(connection)
    factories.running_job(tenant_id=5, attempt=2, payload={"token": "void"})
    factories.dead_job()
    factories.completed_job()
    connection.execute(
        "INSERT INTO ledger.enqueued "
        "SELECT id FROM jobs_active UNION ALL SELECT id FROM jobs_completed"
    )
    connection.execute(
        "INSERT INTO ledger.executed SELECT id, fence_token, 'end' FROM jobs_completed "
        "WHERE status = 'completed'"
    )
    assert violated(connection, ledger=True, quiet=True) == []

    connection.execute(VIOLATIONS[name])

    assert name in violated(connection, ledger=True, quiet=True)


def test_every_invariant_has_a_violation():
    assert {invariant.name.split()[0] for invariant in invariants()} == set(VIOLATIONS)


@pytest.mark.parametrize(
    ("declared", "tenant", "override", "expected"),
    [(1, 7, 2, []), (1, 8, 2, ["I19", "I20"]), (2, 7, 1, ["I19", "I20"])],
)
def test_a_limit_is_judged_by_its_tenants_override(
    connection, declared, tenant, override, expected
):
    factories.running_job()
    connection.execute(
        "INSERT INTO limits (name, at_a_time, per_period) VALUES ('x', %s, %s)", [declared] * 2
    )
    connection.execute(
        "INSERT INTO pgjobs_limit_overrides VALUES (%s, %s, %s)",
        [f"limit x/tenant {tenant}", override, override],
    )
    connection.execute(
        "INSERT INTO job_seats SELECT 'limit x/tenant 7', fence_token, id, 2 FROM jobs_active; "
        "INSERT INTO limit_uses VALUES ('limit x/tenant 7', now(), 2, 2, now())"
    )

    assert violated(connection) == expected
