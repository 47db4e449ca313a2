"""What a worker measures, and what becomes of it in the tables."""

from __future__ import annotations

import threading
from dataclasses import replace
from datetime import timedelta

import psycopg
import pytest

from django_pgjobs.conf.releases import release_or_checksum
from django_pgjobs.maintenance.statistics import MinutePruner, PendingSampler, StatisticsKeeper
from django_pgjobs.models.job_names import JobPeriod
from django_pgjobs.states import JobStatus, Outcome
from django_pgjobs.store.claim.claiming import ClaimedJob
from django_pgjobs.store.monitoring.statistics import (
    MinuteCount,
    QueueHistory,
    count_minute,
    read_history,
    read_statistics,
)
from django_pgjobs.worker.attempts import Attempt, build_context
from django_pgjobs.worker.finish.measurements import Measurements
from tests import factories
from tests.factories import WORKER
from tests.store.calls import claim_jobs
from tests.store.rows import select
from tests.worker.counts import totals

SAMPLER = PendingSampler(unresponsive_after=timedelta(minutes=1))


@pytest.fixture
def attempts(connection):
    """Return attempts of two jobs, which had been due for 20 seconds."""
    due = factories.server_now() - timedelta(seconds=20)
    for priority in (0, 3):
        factories.pending_job(scheduled_at=due, priority=priority)
    jobs = claim_jobs(connection, limit=2).jobs
    return [Attempt(job, build_context(job, WORKER, threading.Event()), "threads") for job in jobs]


def measured(attempts, *endings):
    """Return the measurements of a claim, and of attempts that took two seconds each."""
    measurements = Measurements()
    measurements.note_claim("default", [attempt.job for attempt in attempts], 0.003)
    for attempt in attempts:
        attempt.seconds = 2.0
    pairs = zip(attempts, endings, strict=True)
    measurements.note_endings((attempt, *ending) for attempt, ending in pairs)
    return measurements


COMPLETED = (Outcome.COMPLETED, JobStatus.COMPLETED)
DIED = (Outcome.FAILED, JobStatus.DEAD)
LOST = (Outcome.LOST, JobStatus.FAILED)


def statistics(connection):
    """Return how many there are of each kind and bucket."""
    return {(one.kind, one.bound): one.count for one in read_statistics(connection)}


def test_times_and_counts_of_jobs_are_kept(attempts, connection):
    measured(attempts, COMPLETED, DIED).write(connection)

    assert statistics(connection) == {
        ("claim", 0.005): 1,
        ("wait", 30): 2,
        ("completed", 5): 1,
        ("failed", 5): 1,
        ("dead", 0): 1,
    }
    (claimed,) = (one for one in read_statistics(connection) if one.kind == "claim")
    assert (claimed.queue_name, claimed.job_name, claimed.microseconds) == ("default", "", 3_000)
    assert totals(connection) == (2, 1, 0, 1)


def test_a_lost_attempt_is_counted_without_a_time(attempts, connection):
    measured(attempts, LOST, LOST).write(connection)

    assert statistics(connection)["lost", 0] == 2
    assert totals(connection) == (2, 0, 2, 0)


def test_measurements_are_written_once(attempts, connection):
    measurements = measured(attempts, COMPLETED, COMPLETED)
    measurements.write(connection)
    measurements.write(connection)

    assert statistics(connection)["completed", 5] == 2
    assert totals(connection) == (2, 2, 0, 0)


def test_measurements_that_cannot_be_written_are_kept(attempts, connection, connect):
    measurements = measured(attempts, COMPLETED, COMPLETED)
    closed = connect()
    closed.close()
    with pytest.raises(psycopg.OperationalError):
        measurements.write(closed)
    connection.execute("ALTER TABLE job_statistics RENAME TO elsewhere")
    try:
        with pytest.raises(psycopg.errors.UndefinedTable):
            measurements.write(connection)
    finally:
        connection.execute("ALTER TABLE elsewhere RENAME TO job_statistics")

    measurements.write(connection)

    assert statistics(connection)["completed", 5] == 2
    assert totals(connection) == (2, 2, 0, 0)


def test_merging_changes_no_sum(attempts, connection):
    for _ in range(3):
        measured(attempts, COMPLETED, DIED).write(connection)
    before = read_statistics(connection)

    StatisticsKeeper().run_once(connection, batch_size=10)

    assert read_statistics(connection) == before
    rows = connection.execute("SELECT count(*) FROM job_statistics").fetchone()
    assert rows == (len(before),)


def test_a_pending_count_that_reaches_the_limit_is_unknown(connection, monkeypatch):
    monkeypatch.setattr("django_pgjobs.maintenance.statistics._MAX_PENDING", 2)
    factories.pending_jobs(3)

    SAMPLER.run_once(connection, batch_size=10)

    (hour,) = read_history(connection)
    assert set(hour.pending) == {None}


def test_maintenance_records_the_pending_jobs(connection):
    def noted():
        SAMPLER.run_once(connection, batch_size=10)
        (hour,) = read_history(connection)
        return [pending for pending in hour.pending if pending is not None][-1]

    factories.pending_jobs(3)
    assert noted() == 3

    connection.execute("DELETE FROM jobs_active")
    assert noted() == 0


@pytest.mark.parametrize(
    ("before", "after", "rate"),
    [(0, 0, 10), (5, 30, 15), (30, 5, 5), (500, 0, 0), (None, 3, None), (3, None, None)],
)
def test_arrivals_are_started_jobs_plus_backlog_growth(before, after, rate):
    zeros = [0] * 60
    hour = QueueHistory(
        "default",
        completed=zeros,
        failed=zeros,
        dead=zeros,
        started=[10] * 60,
        pending=[before] * 54 + [after] * 6,
    )

    assert hour.arrived_per_minute == rate


def test_maintenance_deletes_counts_older_than_a_day(connection):
    count_minute(connection, [MinuteCount("default", completed=1)])
    for age in (timedelta(hours=26), timedelta(minutes=1)):
        connection.execute(
            "INSERT INTO queue_minutes (minute, queue_name) "
            "VALUES (date_trunc('minute', now() - %s), 'a')",
            [age],
        )

    MinutePruner().run_once(connection, batch_size=10)

    assert connection.execute("SELECT count(*) FROM queue_minutes").fetchone() == (2,)


def test_an_unnamed_release_is_recorded_as_a_checksum(connection, attempts):
    measured(attempts, COMPLETED, DIED).write(connection)

    assert JobPeriod.objects.get().release == release_or_checksum() != ""


def test_jobs_that_die_together_are_all_counted(attempts, connection):
    measured(attempts, DIED, DIED).write(connection)

    assert statistics(connection)["dead", 0] == 2


def test_a_job_that_resumes_is_not_counted_as_started_again(attempts, connection):
    measurements = measured(attempts, COMPLETED, COMPLETED)

    measurements.note_claim("default", [replace(attempts[0].job, claims=2)], 0.003)
    measurements.write(connection)

    assert totals(connection) == (2, 2, 0, 0)


def test_statistics_of_a_job_are_merged_after_a_day_and_kept_for_a_week(connection):
    midnight = factories.server_now().replace(hour=0, minute=0, second=0, microsecond=0)
    counts = {"completed": 1, "failed": 0, "dead": 0, "microseconds": 0}
    for days, minutes in [(5, 0), (5, 30), (8, 0)]:
        period = midnight + timedelta(days=-days, minutes=minutes)
        JobPeriod.objects.create(job_name="pay", period=period, first_seen=period, **counts)

    reports = [MinutePruner().run_once(connection, batch_size=1) for _ in range(2)]

    assert [report.is_full for report in reports] == [True, False]
    assert JobPeriod.objects.get().completed == 2


def test_batches_add_up_by_queue_job_and_bucket(connection):
    def attempt(queue, name, seconds):
        job = ClaimedJob(1, name, 0, queue, 0, 0, 1, 1, 3, 1, "{}", 1, None)
        return Attempt(job, None, "threads", seconds=seconds)

    measurements = Measurements()
    ended = [attempt("a", "pay", seconds) for seconds in (7.0, 2.0, 5.0, None)]
    ended.append(attempt("b", "ship", 1.0))
    for _ in range(2):
        measurements.note_claim("a", [one.job for one in ended], 0.003)
        measurements.note_endings((one, *ending) for one in ended for ending in (DIED, LOST))
    for _ in range(2):
        measurements.write(connection)

    columns = "queue_name, job_name, bound, count, microseconds"
    assert select(columns, "job_statistics", "kind = 'failed'") == [
        ("a", "pay", 5, 4, 14_000_000),
        ("a", "pay", 10, 2, 14_000_000),
        ("b", "ship", 1, 2, 2_000_000),
    ]
    for kind in ("wait", "dead", "lost"):
        assert select("job_name, count", "job_statistics", f"kind = '{kind}'") == [
            ("pay", 8),
            ("ship", 2),
        ]
    assert select("queue_name, started, failed, dead", "queue_minutes") == [
        ("a", 10, 8, 8),
        ("b", 0, 2, 2),
    ]
