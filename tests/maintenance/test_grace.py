"""Any maintenance process notices a time in which workers could not renew their leases."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connections

from django_pgjobs.maintenance import reaper as module
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.models import ActiveJob, JobAttempt
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.store.maintenance.upkeep import record_reaper_run
from tests import factories
from tests.maintenance.services import EXPIRED, LEASE, make_reaper
from tests.store.rows import FUTURE

HOUR = timedelta(hours=1)


@pytest.fixture
def session(connection):
    """Return a session whose server seems to have been up for years."""
    connection.execute(
        "CREATE FUNCTION public.pg_postmaster_start_time() RETURNS timestamptz "
        "RETURN '2020-01-01'::timestamptz"
    )
    session = Session("default", "test")
    session.connection.execute("SET search_path = public, pg_catalog")
    yield session
    session.close()
    connection.execute("DROP FUNCTION public.pg_postmaster_start_time")


def reap(reaper, session):
    return list(reaper.run_once(session.connection, batch_size=10).touched)


@pytest.mark.parametrize("gap", [HOUR, None])
def test_a_new_reaper_grants_grace_after_a_gap_or_a_failover(connection, session, gap):
    if gap:
        record_reaper_run(connection, at=factories.server_now() - gap)
    job = factories.running_job(lease_expired_by=EXPIRED)

    assert reap(make_reaper(), session) == []
    job.refresh_from_db()
    assert LEASE / 3 < job.lease_expires - factories.server_now() <= LEASE / 2


def test_a_change_of_leader_does_not_delay_recovery(session):
    reap(make_reaper(), session)
    job = factories.running_job(lease_expired_by=EXPIRED)

    assert reap(make_reaper(), session) == [job.id]


def test_an_outage_between_two_runs_is_noticed(connection, session):
    reaper = make_reaper()
    reap(reaper, session)
    factories.running_job(lease_expired_by=EXPIRED)
    record_reaper_run(connection, at=factories.server_now() - LEASE)
    session.close()

    assert reap(reaper, session) == []


@pytest.mark.parametrize("jobs", [1, 2])
def test_a_job_whose_row_was_locked_gets_its_grace_too(connection, session, jobs):
    reaper = make_reaper()
    for _ in range(jobs):
        factories.running_job(lease_expired_by=EXPIRED)
    with connection.transaction():
        connection.execute("SELECT FROM jobs_active LIMIT 1 FOR UPDATE")
        reap(reaper, session)

    assert reap(reaper, session) == reap(make_reaper(), session) == []


@pytest.mark.slow
def test_a_single_run_recovers_only_the_jobs_whose_lease_is_not_renewed(connection, session):
    lost, alive = (factories.running_job(lease_expired_by=EXPIRED) for _ in range(2))

    def renew():
        connection.execute(
            "UPDATE jobs_active SET lease_expires = now() + %s WHERE id = %s", [HOUR, alive.id]
        )

    assert Maintainer(session, [make_reaper(timedelta(seconds=3))]).run_once(renew) == {}
    assert [attempt.job_id for attempt in JobAttempt.objects.all()] == [lost.id]


class TestServerClock:
    @pytest.fixture
    def run_at(self, db, monkeypatch):
        """Return a function that runs one reaper, with the server's clock after ``FUTURE``."""
        reaper, site = make_reaper(), connections["default"]

        def run_at(elapsed=0 * HOUR, *, uptime=HOUR, jump=0 * HOUR):
            now = FUTURE + elapsed + jump
            monkeypatch.setattr(module, "monotonic", elapsed.total_seconds)
            times = {"clock_timestamp": now, "pg_postmaster_start_time": now - uptime}
            with site.cursor() as cursor:
                cursor.execute("SET LOCAL search_path = public, pg_catalog")
                for name, time in times.items():
                    cursor.execute(
                        f"CREATE OR REPLACE FUNCTION public.{name}() RETURNS timestamptz "
                        f"RETURN '{time}'::timestamptz"
                    )
            return reaper.run_once(site, batch_size=10)

        return run_at

    @pytest.mark.parametrize(
        ("gap", "uptime", "lease_expires"),
        [
            (EXPIRED, LEASE, FUTURE + LEASE),
            (EXPIRED, -EXPIRED, None),
            (LEASE / 2, LEASE + EXPIRED, None),
            (LEASE / 2 + EXPIRED, HOUR, FUTURE + LEASE / 2),
        ],
        ids=["restart", "clock set back", "short gap", "long gap"],
    )
    def test_the_first_grace_depends_on_the_cause(self, run_at, gap, uptime, lease_expires):
        record_reaper_run(connections["default"], at=FUTURE - gap)
        factories.running_job()

        run_at(uptime=uptime)

        assert ActiveJob.objects.get().lease_expires == lease_expires

    def test_a_jump_between_two_runs_grants_a_whole_lease(self, run_at):
        run_at()
        factories.running_job()

        run_at(jump=HOUR)

        assert ActiveJob.objects.get().lease_expires == FUTURE + HOUR + LEASE

    def test_a_job_is_recovered_when_its_grace_is_over(self, run_at):
        job = factories.running_job()
        assert run_at(uptime=EXPIRED).is_waiting
        assert run_at(LEASE).is_waiting

        report = run_at(LEASE + EXPIRED)

        assert (report.touched, report.is_waiting) == ([job.id], False)

    def test_the_wait_ends_when_all_leases_are_renewed(self, run_at):
        factories.running_job()
        assert run_at().is_waiting

        ActiveJob.objects.update(lease_expires=FUTURE + LEASE)

        assert not run_at(EXPIRED).is_waiting

    def test_a_single_run_does_not_wait_for_a_lease_that_outlasted_a_restart(self, run_at):
        factories.running_job(lease_expires=FUTURE - EXPIRED)

        assert not run_at(uptime=2 * EXPIRED).is_waiting
