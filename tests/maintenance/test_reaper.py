"""The reaper requeues the jobs of dead workers, and only those."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs import signals
from django_pgjobs.conf.releases import release_or_checksum
from django_pgjobs.maintenance.reaper import _has_gap
from django_pgjobs.states import JobStatus
from django_pgjobs.store.maintenance.upkeep import record_reaper_run
from django_pgjobs.store.monitoring.statistics import read_history, read_statistics
from tests import factories
from tests.maintenance.services import EXPIRED, LEASE, make_reaper
from tests.store.rows import select

pytestmark = pytest.mark.quick


@pytest.fixture
def reaper(connection):
    """Return a reaper that has run before, so that it trusts what it sees."""
    reaper = make_reaper()
    reaper.run_once(connection, batch_size=10)
    return reaper


def test_nothing_to_do(connection, reaper):
    report = reaper.run_once(connection, batch_size=10)

    assert (report.touched, report.is_full, report.notes) == ([], False, None)


def test_a_job_whose_lease_has_expired_is_requeued(connection, reaper):
    job = factories.running_job(lease_expired_by=EXPIRED)

    report = reaper.run_once(connection, batch_size=10)

    assert report.touched == [job.id]
    job.refresh_from_db()
    assert (job.status, job.fence_token, job.attempt) == (JobStatus.PENDING, None, 1)


def test_lost_attempts_are_counted(connection, reaper):
    factories.running_job(max_attempts=1, lease_expired_by=EXPIRED)
    factories.running_job(lease_expired_by=EXPIRED)

    reaper.run_once(connection, batch_size=10)

    assert {(one.kind, one.count) for one in read_statistics(connection)} == {
        ("lost", 2),
        ("dead", 1),
    }
    (hour,) = read_history(connection)
    assert (sum(hour.failed), sum(hour.dead)) == (1, 1)


def test_error_reporters_are_notified_of_lost_attempts(connection, reaper):
    job = factories.running_job(attempt=3, max_attempts=3, lease_expired_by=EXPIRED)
    heard = []

    def receiver(attempt, **kwargs):
        heard.append((attempt.id, attempt.job_name, attempt.attempt, attempt.status))
        raise RuntimeError("reporter is down")

    signals.attempt_lost.connect(receiver)
    try:
        reaper.run_once(connection, batch_size=10)
    finally:
        signals.attempt_lost.disconnect(receiver)

    assert heard == [(job.id, "tests.noop", 3, "dead")]


def test_a_live_lease_is_left_alone(connection, reaper):
    job = factories.running_job()

    report = reaper.run_once(connection, batch_size=10)

    assert report.touched == []
    job.refresh_from_db()
    assert job.status == JobStatus.RUNNING


def test_more_than_one_batch(connection, reaper):
    for _ in range(3):
        factories.running_job(lease_expired_by=EXPIRED)

    first = reaper.run_once(connection, batch_size=2)
    second = reaper.run_once(connection, batch_size=2)

    assert (len(first.touched), first.is_full) == (2, True)
    assert (len(second.touched), second.is_full) == (1, False)


def test_after_a_server_start_every_lease_gets_a_grace_period(connection):
    reaper = make_reaper(lease=timedelta(days=3650))
    job = factories.running_job(lease_expired_by=EXPIRED)

    report = reaper.run_once(connection, batch_size=10)

    assert (report.touched, report.notes) == ((), {"grace": 1})
    job.refresh_from_db()
    assert job.status == JobStatus.RUNNING
    assert job.lease_expires > factories.server_now() + timedelta(days=3649)


def test_a_single_run_keeps_waiting_through_a_second_grace_period(connect, connection):
    reaper = make_reaper()
    factories.running_job(lease_expired_by=2 * LEASE)
    assert reaper.run_once(connection, batch_size=10).is_waiting
    record_reaper_run(connection, at=factories.server_now() - LEASE)

    report = reaper.run_once(connect(), batch_size=10)

    assert (report.notes, report.is_waiting) == ({"grace": 1}, True)


def test_after_a_reaper_error_every_lease_gets_a_grace_period(connect, connection, reaper):
    job = factories.running_job(lease_expired_by=EXPIRED)
    broken = connect()
    broken.close()
    with pytest.raises(Exception, match="closed"):
        reaper.run_once(broken, batch_size=10)
    reaper.lease = timedelta(days=3650)

    report = reaper.run_once(connection, batch_size=10)

    assert report.notes == {"grace": 1}
    job.refresh_from_db()
    assert job.status == JobStatus.RUNNING


NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("by_server", "by_process", "has_gap"),
    [
        (10.0, 10.0, False),
        (10.2, 10.0, False),
        (15.0, 15.0, False),
        (160.0, 160.0, False),  # the interval and half a lease
        (200.0, 200.0, True),  # the reaper was away
        (600.0, 10.0, True),  # the server's clock was set forwards
        (-600.0, 10.0, True),  # and backwards
        (10.0, 200.0, True),  # the server was suspended
    ],
)
def test_a_gap_is_noticed(by_server, by_process, has_gap):
    last = (NOON, 1000.0)
    this = (NOON + timedelta(seconds=by_server), 1000.0 + by_process)

    assert _has_gap(last, this, LEASE, timedelta(seconds=10)) is has_gap


def test_a_cancelled_job_is_counted_as_lost_but_not_as_dead(connection, reaper):
    factories.running_job(cancel_requested=True, lease_expired_by=EXPIRED)

    reaper.run_once(connection, batch_size=10)

    assert [one.kind for one in read_statistics(connection)] == ["lost"]


def test_a_job_is_not_blamed_for_a_worker_that_served_other_shards(connection, reaper):
    reaper.has_shards = True
    job = factories.running_job(lease_expired_by=EXPIRED)

    reaper.run_once(connection, batch_size=10)

    job.refresh_from_db()
    assert (job.status, job.attempt) == (JobStatus.PENDING, 0)


@pytest.mark.parametrize("option", ["backoff_base", "backoff_cap"])
def test_a_recovered_job_follows_the_backoff_settings(connection, reaper, option):
    setattr(reaper, option, timedelta(0))
    job = factories.running_job(attempt=2, lease_expired_by=EXPIRED)

    reaper.run_once(connection, batch_size=10)

    job.refresh_from_db()
    assert job.locked_by is None
    assert job.scheduled_at <= factories.server_now()


def test_a_run_from_before_the_clock_was_set_back_rules_out_no_outage(connect, connection, reaper):
    factories.running_job(lease_expired_by=EXPIRED)
    record_reaper_run(connection, at=factories.server_now() + 9 * LEASE)

    assert reaper.run_once(connect(), batch_size=10).notes == {"grace": 1}


def test_lost_attempts_are_charted_by_queue_and_release(connection, reaper):
    for queue, attempts in [("a", 3), ("a", 3), ("b", 1)]:
        factories.running_job(queue_name=queue, max_attempts=attempts, lease_expired_by=EXPIRED)

    reaper.run_once(connection, batch_size=10)

    assert select("queue_name, failed, dead", "queue_minutes") == [("a", 2, 0), ("b", 0, 1)]
    assert select("release", "pgjobs_job_periods") == [release_or_checksum()]


def test_a_lock_on_the_record_of_its_runs_does_not_stop_the_reaper(connect, connection, reaper):
    job, other = factories.running_job(lease_expired_by=EXPIRED), connect()
    connection.execute("SET lock_timeout = '20ms'")

    with other.transaction():
        other.execute("SELECT FROM database_state FOR UPDATE")
        assert reaper.run_once(connection, batch_size=10).touched == [job.id]
