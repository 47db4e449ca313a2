"""The statements that expire jobs, end pauses and read the server's clock."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.states import JobStatus
from django_pgjobs.store.maintenance import upkeep
from django_pgjobs.store.maintenance.upkeep import expire_jobs, read_clock
from tests import factories
from tests.store.access import database_access
from tests.store.rows import PAST, select

__all__ = ["database_access"]

MINUTE = timedelta(minutes=1)
DAY = timedelta(days=1)


def test_the_end_of_a_pause_resumes_no_other_queue():
    factories.PausedQueueFactory(queue_name="a", paused_until=PAST)
    factories.PausedQueueFactory(queue_name="b")

    upkeep.end_pauses(connection)

    assert select("queue_name", "queue_config", "paused") == ["b"]


def test_the_end_of_a_pause_clears_its_details_and_is_audited():
    factories.PausedQueueFactory(paused_until=PAST, paused_by="anna", pause_reason="Deploy")

    assert upkeep.end_pauses(connection) == ["default"]

    details = select("paused_at, paused_until, paused_by, pause_reason", "queue_config")
    assert details == [(None, None, "", "")]
    assert select("act, subject", "admin_audit_log") == [("resume queue", "default")]


class TestExpireJobs:
    """Jobs that have not started in time."""

    @pytest.mark.parametrize(
        "status",
        [
            JobStatus.PENDING,
            JobStatus.SCHEDULED,
            JobStatus.FAILED,
            JobStatus.RETRYABLE,
            JobStatus.BLOCKED,
        ],
    )
    def test_a_job_that_does_not_run_is_cancelled(self, status):
        expires_at = factories.server_now() - MINUTE
        job = factories.ActiveJobFactory(status=status, expires_at=expires_at)

        assert expire_jobs(connection, limit=10) == [job.id]

        finished = CompletedJob.objects.get()
        assert (finished.status, finished.expires_at) == (JobStatus.CANCELLED, expires_at)
        assert "expired" in finished.error_message.lower()
        assert not ActiveJob.objects.exists()

    def test_a_running_job_does_not_expire(self):
        factories.running_job(expires_at=factories.server_now() - MINUTE)

        assert expire_jobs(connection, limit=10) == []

    def test_a_job_whose_deadline_is_ahead_stays(self):
        now = factories.server_now()
        factories.pending_job(expires_at=now + MINUTE)

        assert expire_jobs(connection, limit=10) == []
        assert len(expire_jobs(connection, limit=10, now=now + DAY)) == 1

    def test_the_longest_expired_go_first_up_to_the_limit(self):
        now = factories.server_now()
        factories.pending_job(expires_at=now - MINUTE)
        first = factories.pending_job(expires_at=now - DAY)

        assert expire_jobs(connection, limit=1) == [first.id]

    def test_a_job_that_is_being_claimed_is_skipped(self, connect):
        factories.pending_job(expires_at=factories.server_now() - MINUTE)
        with connect() as other, other.transaction():
            other.execute("SELECT FROM jobs_active FOR NO KEY UPDATE")

            assert expire_jobs(connect(), limit=10) == []


def test_the_clock_is_the_servers():
    clock = read_clock(connection)

    assert clock.now <= factories.server_now()
    assert clock.uptime > timedelta(0)
