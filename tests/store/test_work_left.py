"""Whether a worker or a maintenance service has anything to do."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store import children, claim, enqueue
from django_pgjobs.store.maintenance import upkeep
from tests import factories
from tests.factories import pending_job, running_job
from tests.store import calls, rows
from tests.store.rows import FUTURE, HOUR, PAST

pytestmark = pytest.mark.django_db


def test_only_a_job_that_could_be_claimed_is_work():
    factories.QueueConfigFactory()
    factories.PausedQueueFactory(queue_name="paused")
    for tenant in (1, 2):
        factories.TenantConfigFactory(tenant_id=tenant, max_concurrent_jobs=1)
    factories.scheduled_job()
    pending_job(expires_at=PAST)
    pending_job(queue_name="paused")
    pending_job(queue_name="other")
    running_job(tenant_id=1)
    pending_job(tenant_id=1)
    assert not claim.find_work_left(connection, ["default", "paused"])

    pending_job(tenant_id=2)
    assert claim.find_work_left(connection, ["default", "paused"])


def test_only_its_own_running_jobs_fill_a_tenants_cap():
    factories.JobWorkerFactory(idle_queues=["default"], idle_since=PAST)
    factories.TenantConfigFactory(tenant_id=1, max_concurrent_jobs=1)
    pending_job(tenant_id=1)
    running_job(tenant_id=2)

    assert claim.list_queues_below_caps(connection, [1]) == ["default"]


def test_a_worker_is_woken_only_for_its_idle_queues():
    factories.JobWorkerFactory(idle_queues=["a"], idle_since=PAST, channel="worker")

    assert [enqueue.wake_workers(connection, queue=queue, count=1) for queue in "ab"] == [1, 0]


def test_maintenance_has_no_work_before_anything_is_due():
    factories.PausedQueueFactory(paused_until=FUTURE)
    pending_job()
    factories.JobWorkerFactory(idle_queues=["default"], idle_since=PAST)
    factories.BreakerFactory()
    rows.insert("pgjobs_job_pauses", job_name="a", job_names=["a"], paused_until=FUTURE)
    rows.insert(
        "cron_schedules", name="a", job_name="a", cron_expression="* * * * *", next_run_at=FUTURE
    )
    children.schedule_sweeps(connection, delay=HOUR)

    assert [name for name, is_due, _ in upkeep.find_maintenance_work(connection) if is_due] == []


def test_a_queue_is_drained_whatever_other_queues_hold():
    pending_job()
    pending_job(queue_name="other")

    assert calls.claim_jobs_of_tenant(connection).is_drained


def test_a_blocked_job_is_never_the_next_one_due():
    rows.blocked_job("job 1", scheduled_at=FUTURE)

    assert claim.stage_jobs(connection, limit=10).next_due is None
