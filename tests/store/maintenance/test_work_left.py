"""Whether a worker or a maintenance service has anything to do."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store import enqueue
from django_pgjobs.store.claim import claiming
from django_pgjobs.store.maintenance import upkeep
from django_pgjobs.store.steps import children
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
    assert not claiming.find_work_left(connection, ["default", "paused"])

    pending_job(tenant_id=2)
    assert claiming.find_work_left(connection, ["default", "paused"])


def test_only_its_own_running_jobs_fill_a_tenants_cap():
    factories.JobWorkerFactory(idle_queues=["default"], idle_since=PAST)
    factories.TenantConfigFactory(tenant_id=1, max_concurrent_jobs=1)
    pending_job(tenant_id=1)
    running_job(tenant_id=2)

    assert claiming.list_queues_below_caps(connection, [1]) == ["default"]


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

    assert claiming.stage_jobs(connection, limit=10).next_due is None


@pytest.mark.parametrize("status", ["scheduled", "failed", "retryable", "blocked"])
def test_a_due_job_of_any_queue_is_work_unless_it_is_blocked(status):
    running_job()
    factories.waiting_job(status, due_in=-HOUR, queue_name="other")

    assert claiming.find_work_left(connection, None) is (status != "blocked")


def test_a_dependent_job_is_work_once_its_parent_has_finished():
    rows.dependent_of(running_job())
    assert not claiming.find_work_left(connection, None)

    rows.dependent_of(factories.completed_job())
    assert claiming.find_work_left(connection, None)


def test_a_blocked_job_is_work_once_it_is_the_next_of_its_group():
    rows.add_position("group 0/a", running_job(group_key="a").id, -1)
    rows.add_position("group 0/a", rows.blocked_job("group 0/a", group_key="a").id, 2)
    assert not claiming.find_work_left(connection, None)

    rows.add_position("group 0/b", rows.blocked_job("group 0/b", group_key="b").id, 3)
    assert claiming.find_work_left(connection, None)


@pytest.mark.parametrize(
    ("used", "costs", "is_work"), [(1, [2], True), (1, [3, 1], False), (0, [9], True)]
)
def test_blocked_jobs_are_work_if_their_limit_has_permits_for_the_costliest(used, costs, is_work):
    factories.LimitFactory(at_a_time=5, per_period=3, period=HOUR)
    if used:
        rows.add_use("limit bank", used_at=factories.server_now())
    for cost in costs:
        rows.blocked_job("limit bank", held_cost=cost)

    assert claiming.find_work_left(connection, None) is is_work


def test_only_an_idle_worker_that_listens_is_woken_for_an_unserved_queue():
    factories.JobWorkerFactory(channel="busy")
    factories.JobWorkerFactory(idle_queues=["default"], idle_since=PAST)
    idle = factories.JobWorkerFactory(channel="idle")

    claiming.mark_idle(connection, worker_id=idle.pk, queues=["default"])

    assert claiming.wake_idle_workers(connection, ["new"], count=3) == ["idle"]
