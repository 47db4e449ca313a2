"""A diagnosis names the jobs that fill the slots."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.commands import schedule_command
from django_pgjobs.models import JobWorker
from django_pgjobs.monitoring.jobs.obstacles import explain_free_slots, take_snapshot
from tests import factories
from tests.monitoring.backlogs import problems_of
from tests.monitoring.diagnoses import add_worker, reasons


@pytest.fixture
def waiting(connection):
    add_worker(connection, running=3)
    factories.running_job(worker="w", job_name="shop.export", tenant_id=1)
    for _ in range(2):
        factories.running_job(worker="w", job_name="shop.import", tenant_id=2, queue_name="bulk")
    factories.running_job(worker="of another queue", job_name="shop.resize", tenant_id=1)
    return factories.pending_job(tenant_id=1)


def test_the_jobs_of_the_queues_workers_are_named_by_number(waiting):
    assert " shop.import (2), shop.export (1)." in " ".join(reasons(waiting))


def test_a_limited_user_sees_no_job_of_another_tenant(waiting):
    snapshot = take_snapshot(waiting, shows_errors=False, is_limited=True)

    assert explain_free_slots(snapshot, waiting, False).endswith(": shop.export (1).")


def test_jobs_that_were_claimed_since_the_last_heartbeat_count(waiting):
    JobWorker.objects.update(running=0, slots={})

    assert " shop.import (2), shop.export (1)." in " ".join(reasons(waiting))


def test_the_pool_that_a_job_needs_is_named(waiting, declare):
    @declare(pool="processes")
    def resize() -> None: ...

    assert "'processes'" in " ".join(reasons(factories.pending_job(job_name=resize.name)))


def test_the_priority_of_a_job_behind_others_is_named(waiting):
    assert "priority is -7" in " ".join(reasons(factories.pending_job(tenant_id=1, priority=-7)))


def test_a_late_queue_may_just_need_a_longer_target(connection, waiting):
    factories.running_job(worker="w")
    factories.pending_job(scheduled_at=factories.server_now() - timedelta(hours=1))

    (late,) = [one for one in problems_of(connection) if one.kind == "late_queue"]

    assert "target" in late.detail


@pytest.mark.usefixtures("waiting", "declare")
@pytest.mark.parametrize(("pool", "is_isolated"), [(None, True), ("threads", False)])
def test_the_setting_that_limits_commands_is_named(pool, is_isolated):
    command = schedule_command("check", cron="@daily", pool=pool)

    text = " ".join(reasons(factories.pending_job(job_name=command.name)))

    assert ("PROCESS_CONCURRENCY" in text) is is_isolated
