"""Which workers are notified of work, and of which."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.store.claim.claiming import (
    list_queues_below_caps,
    list_queues_of_others,
    wake_idle_workers,
)
from tests import factories
from tests.producer.notifications import add_worker


class TestWakeIdleWorkers:
    def test_some_of_each_queue_are_notified(self, connection):
        for name in "abc":
            add_worker(connection, name)
        add_worker(connection, "d", queue="mail")
        add_worker(connection, "e", queue="mail", idle=False)

        channels = wake_idle_workers(connection, ["default", "mail"], count=2)

        assert len(set(channels) & {"channel_a", "channel_b", "channel_c"}) == 2
        assert set(channels) > {"channel_d"}
        assert len(channels) == 3

    def test_no_worker_is_notified_for_a_paused_queue(self, connection):
        add_worker(connection, "a")
        factories.PausedQueueFactory()

        assert wake_idle_workers(connection, ["default"], count=1) == []

    def test_any_worker_may_be_notified_for_a_queue_that_none_serves(self, connection):
        add_worker(connection, "a")
        add_worker(connection, "b", queue="mail", idle=False)

        assert wake_idle_workers(connection, ["unheard-of"], count=1) == ["channel_a"]
        assert wake_idle_workers(connection, ["mail"], count=1) == []


class TestListQueuesBelowCaps:
    @pytest.fixture
    def tenant(self, connection):
        """Return a tenant with a cap of two, one job running and one pending."""
        add_worker(connection, "a")
        factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=2)
        factories.running_job(tenant_id=7, queue_name="other")
        factories.pending_job(tenant_id=7)
        return 7

    def test_a_tenant_below_its_cap_can_continue(self, connection, tenant):
        assert list_queues_below_caps(connection, [tenant, 8]) == ["default"]
        assert list_queues_below_caps(connection, [8]) == []

    def test_a_tenant_at_its_cap_cannot_continue(self, connection, tenant):
        factories.running_job(tenant_id=tenant, queue_name="other")

        assert list_queues_below_caps(connection, [tenant]) == []

    def test_a_tenant_whose_jobs_no_idle_worker_serves_cannot_continue(self, connection, tenant):
        connection.execute("UPDATE jobs_active SET queue_name = 'mail'")

        assert list_queues_below_caps(connection, [tenant]) == []


@pytest.mark.parametrize(
    ("change", "own", "tenant", "found"),
    [
        ("SELECT", "bulk", 7, ["default"]),
        ("SELECT", "default", 7, []),
        ("SELECT", "bulk", 8, []),
        ("UPDATE job_workers SET heartbeat_at = now() - interval '1 hour'", "bulk", 7, []),
        (
            "INSERT INTO queue_config (queue_name, paused, paused_at) "
            "VALUES ('default', true, now())",
            "bulk",
            7,
            [],
        ),
    ],
)
def test_the_queues_in_which_a_tenant_waits_for_other_workers(
    connection, change, own, tenant, found
):
    add_worker(connection, "a")
    factories.pending_job(tenant_id=7)
    connection.execute(change)

    lease = timedelta(minutes=10)
    assert list_queues_of_others(connection, [tenant], queues=[own], lost_after=lease) == found


def test_a_worker_that_died_while_idle_is_not_notified(connection):
    add_worker(connection, "a")
    connection.execute("UPDATE job_workers SET heartbeat_at = now() - interval '1 hour'")

    assert wake_idle_workers(connection, ["default"], count=1) == []
