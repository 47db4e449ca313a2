"""A tenant that holds no thread may take a spare one, if two stay free."""

from __future__ import annotations

from math import inf

import pytest

from django_pgjobs.models import TenantConfig
from django_pgjobs.worker.claim.by_name import CROWD
from tests.factories import pending_jobs
from tests.worker.job_mix import new_worker
from tests.worker.stepped import stepped_worker

__all__ = ["new_worker", "stepped_worker"]


@pytest.fixture
def occupied(new_worker):
    """Return a function that makes a worker whose threads all run long jobs of tenant 1."""

    def occupied(**options):
        pending_jobs(8, job_name="export", tenant_id=1)
        worker = new_worker(**{"spare": True} | options)
        worker.learn(export=60)
        return worker

    return occupied


def test_a_tenant_gets_one_spare_thread_for_the_name_that_fills_the_others(occupied):
    worker = occupied()
    pending_jobs(3, job_name="export", tenant_id=2)
    worker.claim()
    assert worker.count("tenant_id") == {1: 4, 2: 1}

    worker.database_worker.in_flight.remove(worker.calls[-1:])
    worker.claim()

    assert worker.count("tenant_id") == {1: 4, 2: 1}


def test_a_job_in_another_pool_holds_no_thread(occupied):
    worker = occupied(has_processes=True)
    pending_jobs(1, job_name="resize", tenant_id=2)
    assert worker.claim() == ["resize"]
    pending_jobs(1, job_name="export", tenant_id=2)

    assert worker.claim() == ["export"]


def test_tenants_and_a_new_long_job_leave_a_spare_thread_to_a_password_reset(occupied):
    worker = occupied()
    for tenant in range(2, 6):
        pending_jobs(1, job_name="export", tenant_id=tenant)
    assert worker.claim() == ["export"]
    pending_jobs(1, job_name="report", tenant_id=1)
    assert worker.claim() == ["report"]
    pending_jobs(1, job_name="mail", tenant_id=1)

    assert worker.claim() == ["mail"]


def test_an_explicit_concurrency_adds_no_thread(occupied):
    worker = occupied(spare=False)
    pending_jobs(1, job_name="export", tenant_id=2)

    assert worker.claim() == []


def test_a_site_without_tenants_leaves_its_spare_threads_free(new_worker):
    pending_jobs(8, job_name="export")

    assert new_worker(spare=True).count() == {"export": 4}


def test_a_tenant_waits_for_a_pool_that_is_moving(occupied):
    worker = occupied()
    worker._capacity.loads["threads"].last_progress_at = inf
    pending_jobs(1, job_name="export", tenant_id=2)

    assert worker.claim() == []


@pytest.mark.parametrize(
    ("tenants", "prefetched", "started"), [(CROWD, 1, 0), (CROWD, 0, 1), (1, 1, 1)]
)
def test_a_crowd_gets_no_spare_thread_behind_fast_jobs(occupied, tenants, prefetched, started):
    worker = occupied()
    worker._capacity.loads["threads"].add(["export"] * prefetched)
    for tenant in range(2, 2 + tenants):
        pending_jobs(1, job_name="export", tenant_id=tenant)

    assert worker.claim() == ["export"] * started


@pytest.mark.parametrize(("name", "cap"), [("export", 1), ("limited", None)])
def test_a_cap_or_a_limit_that_another_worker_has_used_up_holds(occupied, new_worker, name, cap):
    TenantConfig.objects.create(tenant_id=2, max_concurrent_jobs=cap)
    pending_jobs(1, job_name=name, tenant_id=2)
    assert new_worker().count() == {name: 1}
    worker = occupied()
    worker.learn(limited=60)
    pending_jobs(2, job_name=name, tenant_id=2)

    assert worker.claim() == []
