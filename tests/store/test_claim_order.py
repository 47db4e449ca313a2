"""The order of a fair claim across epochs and tenants."""

from __future__ import annotations

from tests.factories import pending_job, pending_jobs
from tests.store import calls
from tests.store.rows import ids
from tests.worker.claims import configure, fill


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


def test_a_share_among_many_tenants_follows_the_mean_weight_and_is_carried_over(connection):
    configure(connection, 1, weight=25)
    for tenant in range(17):
        fill(connection, tenant, 9)

    first = calls.claim_jobs(connection, limit=4, mean_weight=5)
    second = calls.claim_jobs(connection, limit=4, after_tenant=0, carry=first.carry)

    assert [job.tenant_id for job in first.jobs] == [0, 0, 1, 1]
    assert (first.last_tenant, first.carry, round(first.reach)) == (1, 3, 2)
    assert first.mean_weight == (25 + 15 * 10) / 16
    assert [job.tenant_id for job in second.jobs] == [1, 1, 1, 2]


def test_the_running_jobs_of_a_tenant_at_its_cap_do_not_affect_other_shares(connection):
    configure(connection, 1, cap=40)
    for tenant, running in [(1, 40), (2, 4)]:
        fill(connection, tenant, running)
        calls.claim_jobs(connection, limit=running)
    for tenant in (1, 2, 3):
        fill(connection, tenant, 4)

    assert [job.tenant_id for job in calls.claim_jobs(connection, limit=4).jobs] == [3] * 4
