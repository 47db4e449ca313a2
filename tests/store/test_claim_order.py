"""The order of a fair claim across epochs and tenants."""

from __future__ import annotations

from tests.factories import pending_job, pending_jobs
from tests.store import calls
from tests.store.rows import ids


def test_the_most_urgent_jobs_of_all_epochs_are_claimed_first(connection):
    pending_job()
    connection.execute("SELECT setval('jobs_epoch', 2)")
    urgent = pending_job(priority=5)
    connection.execute("SELECT setval('jobs_epoch', 3)")
    second = pending_job(priority=1)

    assert sorted(ids(calls.claim_jobs(connection, limit=2).jobs)) == [urgent.id, second.id]


def test_the_rest_of_a_share_goes_only_to_the_tenant_that_it_was_left_for(connection):
    for tenant in (2, 3):
        pending_jobs(2, tenant_id=tenant)

    claim = calls.claim_jobs(connection, limit=2, after_tenant=0, carry=2)

    assert sorted(job.tenant_id for job in claim.jobs) == [2, 3]


def test_shares_start_with_the_tenant_after_the_last_one_served(connection):
    jobs = [pending_job(tenant_id=tenant) for tenant in (1, 2, 3)]

    claim = calls.claim_jobs(connection, limit=1, after_tenant=1, offset=0.9)

    assert ids(claim.jobs) == [jobs[1].id]
