"""Claims of certain job names: for a chunk, and to get past a backlog."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store.claim import by_name, claiming
from tests import factories
from tests.factories import WORKER, pending_job, running_job
from tests.store import rows
from tests.store.rows import HOUR, NAME, PAST, ids

pytestmark = pytest.mark.django_db

CLAIM = {"queue": "default", "worker_id": WORKER, "lease": HOUR}


def chunk(limit, tenant=1, reach=10):
    meta = '{"data": null, "language": null, "active_zone": null}'
    wanted = {"tenant_id": tenant, "job_name": NAME, "meta": meta}
    return ids(claiming.claim_chunk(connection, limit=limit, reach=reach, **wanted, **CLAIM))


def claim_by_name(limit, tenant=1):
    picks = [by_name.Pick(tenant, [NAME], limit)]
    return ids(by_name.claim_jobs_by_name(connection, picks=picks, **CLAIM))


@pytest.mark.parametrize("take", [chunk, claim_by_name])
def test_a_claim_takes_only_unexpired_jobs_of_its_name_queue_and_tenant(take):
    job = pending_job(tenant_id=1)
    pending_job(tenant_id=1, job_name="other")
    pending_job(tenant_id=1, queue_name="other")
    pending_job(tenant_id=1, expires_at=PAST)
    pending_job(tenant_id=2)
    factories.TenantConfigFactory(tenant_id=3, max_concurrent_jobs=0)

    assert take(10, tenant=0) == []
    assert take(10) == [job.id]


@pytest.mark.parametrize("take", [chunk, lambda limit: chunk(limit, reach=1), claim_by_name])
def test_the_most_urgent_job_is_claimed_first(take):
    first = rows.first_of_three(tenant_id=1)

    assert take(1) == [first.id]


def test_a_suspect_joins_no_chunk():
    jobs = [pending_job(tenant_id=1, losses=losses) for losses in (0, 3)]

    assert chunk(10) == [jobs[0].id]


def test_the_next_job_and_the_room_are_those_of_each_name_and_tenant():
    factories.TenantConfigFactory(tenant_id=0, max_concurrent_jobs=2)
    running_job(tenant_id=7)
    pending_job(job_name="a", priority=9)
    pending_job(job_name="b", priority=8, expires_at=PAST)
    pending_job(job_name="b", priority=7, queue_name="other")
    pending_job(job_name="b", priority=1)

    found = by_name.list_next_jobs(connection, {"default": -1}, walked=5, default_weight=10)

    assert [(job.job_name, job.priority, job.room) for job in found] == [("a", 9, 2), ("b", 1, 2)]


def test_of_several_names_the_job_that_was_enqueued_first_is_claimed():
    jobs = [pending_job(job_name=name, scheduled_at=PAST) for name in "ba"]

    found = by_name.claim_jobs_by_name(connection, picks=[by_name.Pick(0, ["a", "b"], 1)], **CLAIM)

    assert ids(found) == [jobs[0].id]


@pytest.mark.parametrize("take", [chunk, claim_by_name])
def test_a_claim_stays_under_the_cap_of_its_tenant(take):
    factories.TenantConfigFactory(tenant_id=1, max_concurrent_jobs=2)
    running_job(tenant_id=1)
    first, _ = factories.pending_jobs(2, tenant_id=1)

    assert take(10) == [first.id]


@pytest.mark.parametrize(
    "meta", [{"data": {"site": 2}}, {"language": "de"}, {"active_zone": "Asia/Tokyo"}], ids=str
)
def test_a_job_with_another_context_joins_no_chunk(meta):
    pending_job(tenant_id=1, meta=meta)
    job = pending_job(tenant_id=1, meta={"tags": ["a"]})

    assert chunk(10) == [job.id]


@pytest.mark.parametrize("take", [chunk, claim_by_name])
def test_claimed_jobs_are_returned_by_priority(take):
    low, high = (pending_job(tenant_id=1, priority=priority) for priority in (-1, 1))

    assert take(2) == [high.id, low.id]


def test_a_next_job_comes_with_the_weight_and_the_room_of_its_tenant():
    factories.TenantConfigFactory(
        tenant_id=1, quota_weight=3, priority_boost=2, max_concurrent_jobs=5
    )
    running_job(tenant_id=1, queue_name="other")
    for tenant, priority in [(1, 0), (1, 4), (2, 0)]:
        pending_job(tenant_id=tenant, priority=priority)

    found = by_name.list_next_jobs(connection, {"default": -1}, walked=5, default_weight=7)

    assert [(job.priority, job.weight, job.room) for job in found] == [(4, 12, 4), (0, 7, None)]
