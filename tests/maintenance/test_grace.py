"""Any maintenance process notices a time in which workers could not renew their leases."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.models import JobAttempt
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.store.maintenance.upkeep import record_reaper_run
from tests import factories
from tests.maintenance.test_reaper import EXPIRED, LEASE, make_reaper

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
