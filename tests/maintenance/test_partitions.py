"""Partitions are created in advance, and dropped after the retention period."""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta

import pytest

from django_pgjobs.maintenance import partitions as module
from django_pgjobs.maintenance.partitions import (
    HistoryPruner,
    Partitioner,
    missing_days,
    past_retention,
)
from django_pgjobs.models import CompletedJob
from django_pgjobs.store.maintenance.partitions import (
    Partition,
    create_partition,
    list_partitions,
)
from tests import factories
from tests.fixtures.database import wait_until_blocked
from tests.store import calls, rows

pytestmark = pytest.mark.quick

NOON = datetime(2026, 3, 10, 12, tzinfo=UTC)
DAY = timedelta(days=1)


def partition_of(day: date) -> Partition:
    start = datetime(day.year, day.month, day.day, tzinfo=UTC)
    return Partition("x", start, start + DAY)


def partitioner(days_ahead: int = 7, retention: timedelta | None = None) -> Partitioner:
    return Partitioner(days_ahead=days_ahead, retention=retention)


def rows_of_default(connection) -> int:
    return connection.execute("SELECT count(*) FROM jobs_completed_default").fetchone()[0]


def test_today_and_the_days_ahead_are_missing():
    assert missing_days([], NOON, 2) == [date(2026, 3, 10), date(2026, 3, 11), date(2026, 3, 12)]


def test_days_that_are_covered_are_not_missing():
    week = Partition("w", datetime(2026, 3, 9, tzinfo=UTC), datetime(2026, 3, 12, tzinfo=UTC))

    assert missing_days([week], NOON, 2) == [date(2026, 3, 12)]


def test_days_are_in_utc():
    auckland = NOON.astimezone(datetime.fromisoformat("2026-03-10T00:00+13:00").tzinfo)

    assert missing_days([], auckland, 0) == [date(2026, 3, 10)]


def test_retention_counts_from_the_end_of_a_day():
    days = [partition_of(date(2026, 3, day)) for day in (7, 8, 9, 10)]

    assert past_retention(days, NOON, DAY) == days[:2]
    assert past_retention(days, NOON, timedelta(0)) == days[:3]
    assert past_retention(days, NOON, None) == []


def test_a_new_database_gets_its_partitions(connection):
    report = partitioner().run_once(connection, batch_size=10)

    assert len(report.touched) == 16
    assert len(list_partitions(connection, table="jobs_completed")) == 8
    assert partitioner().run_once(connection, batch_size=10).touched == []


def test_a_completion_without_a_partition_is_kept_and_moved_to_its_partition(connection):
    job = factories.completed_job()
    assert rows_of_default(connection) == 1

    partitioner(days_ahead=0).run_once(connection, batch_size=10)

    assert rows_of_default(connection) == 0
    assert CompletedJob.objects.filter(pk=job.id).exists()


def test_a_missing_default_partition_is_recreated(connection, without_defaults):
    report = partitioner(days_ahead=0).run_once(connection, batch_size=10)

    assert {"jobs_completed_default", "job_attempts_default"} < set(report.touched)
    factories.completed_job(completed_at=factories.server_now() + 9 * DAY)
    assert rows_of_default(connection) == 1
    assert partitioner(days_ahead=0).run_once(connection, batch_size=10).touched == []


def test_a_detached_default_partition_is_attached_with_its_rows(connection):
    job = factories.completed_job()
    connection.execute("ALTER TABLE jobs_completed DETACH PARTITION jobs_completed_default")
    assert not CompletedJob.objects.exists()

    partitioner(days_ahead=0).run_once(connection, batch_size=10)

    assert CompletedJob.objects.get().pk == job.id
    assert rows_of_default(connection) == 0


def test_daily_partitions_are_created_even_if_the_default_cannot_be_attached(
    connection, without_defaults, caplog
):
    connection.execute("CREATE TABLE jobs_completed_default (id bigint)")
    try:
        partitioner(days_ahead=0).run_once(connection, batch_size=10)
        assert len(list_partitions(connection, table="jobs_completed")) == 1
        assert "jobs_completed_default" in caplog.text
    finally:
        connection.execute("DROP TABLE jobs_completed_default")


@pytest.mark.slow
def test_old_partitions_are_dropped_with_their_rows(connection):
    old = factories.server_now() - timedelta(days=40)
    create_partition(connection, table="jobs_completed", day=old.date(), lock_timeout=DAY)
    gone = factories.completed_job(completed_at=old)
    kept = factories.completed_job()

    report = partitioner(retention=timedelta(days=30)).run_once(connection, batch_size=10)

    assert any(f"jobs_completed_{old:%Y%m%d}" in name for name in report.touched)
    assert not CompletedJob.objects.filter(pk=gone.id).exists()
    assert CompletedJob.objects.filter(pk=kept.id).exists()


@pytest.mark.slow
def test_jobs_finished_while_maintenance_was_down_are_dropped_after_retention_too(connection):
    now = factories.server_now()
    gone = factories.completed_job(completed_at=now - timedelta(days=40))
    kept = factories.completed_job(completed_at=now - timedelta(days=20))
    keep = partitioner(retention=timedelta(days=30))

    for _ in range(2):
        keep.run_once(connection, batch_size=10)

    assert rows_of_default(connection) == 0
    assert not CompletedJob.objects.filter(pk=gone.id).exists()
    assert CompletedJob.objects.filter(pk=kept.id).exists()


@pytest.mark.slow
def test_a_reader_postpones_the_drop(connect, connection):
    old = factories.server_now() - timedelta(days=40)
    create_partition(connection, table="jobs_completed", day=old.date(), lock_timeout=DAY)
    keep = partitioner(retention=timedelta(days=30))
    keep.run_once(connection, batch_size=10)
    create_partition(connection, table="jobs_completed", day=old.date(), lock_timeout=DAY)
    reader = connect()
    reader.execute("BEGIN")
    reader.execute("SELECT count(*) FROM jobs_completed")

    assert keep.run_once(connection, batch_size=10).touched == []
    reader.execute("COMMIT")

    assert len(keep.run_once(connection, batch_size=10).touched) == 1


def test_a_conflicting_table_is_logged_and_the_other_partitions_are_created(connection, caplog):
    today = factories.server_now().astimezone(UTC).date()
    name = f"jobs_completed_{today:%Y%m%d}"
    connection.execute(f"CREATE TABLE {name} (id bigint)")
    try:
        report = partitioner(days_ahead=0).run_once(connection, batch_size=10)
    finally:
        connection.execute(f"DROP TABLE {name}")

    assert report.touched == [f"job_attempts_{today:%Y%m%d}"]
    assert f'relation "{name}" already exists' in caplog.text


def test_bounds_do_not_depend_on_the_session_time_zone(connect):
    connection = connect(options="-c timezone=America/New_York")

    partitioner(days_ahead=1).run_once(connection, batch_size=10)

    starts = [
        p.starts_at.astimezone(UTC) for p in list_partitions(connection, table="job_attempts")
    ]
    assert {start.hour for start in starts} == {0}


def test_jobs_that_finish_while_their_partition_is_created_are_not_rejected(
    connection, connect, background, monkeypatch
):
    """The server would write the whole rejected row to its log."""
    monkeypatch.setattr(module, "LOCK_TIMEOUT", timedelta(seconds=20))
    job = factories.running_job()
    blocker, maintenance, worker = connect(autocommit=False), connect(), connect()
    # This lets jobs finish, but prevents attaching a partition.
    blocker.execute("LOCK TABLE jobs_completed IN SHARE UPDATE EXCLUSIVE MODE")
    creating = background(partitioner(days_ahead=0).run_once, maintenance, batch_size=10)
    wait_until_blocked(connection, maintenance)

    ending = background(calls.complete, worker, job)
    wait_until_blocked(connection, worker)
    blocker.rollback()

    assert ending.result() == [job.id]
    assert creating.result().touched


@pytest.mark.parametrize("age", [0, 3])
def test_a_query_sees_the_rows_that_are_being_moved(connection, connect, background, age):
    job = factories.completed_job(completed_at=factories.server_now() - age * DAY)
    maintenance, reader = connect(), connect()
    if age:
        today = factories.server_now().astimezone(UTC).date()
        create_partition(connection, table="jobs_completed", day=today, lock_timeout=DAY)

    with maintenance.transaction():
        partitioner(days_ahead=0).run_once(maintenance, batch_size=10)
        reading = background(reader.execute, "SELECT id FROM jobs_completed")
        wait_until_blocked(connection, reader)

    assert reading.result().fetchall() == [(job.id,)]


def test_without_ddl_old_rows_are_deleted_and_no_table_is_created_or_dropped(connection):
    now = factories.server_now()
    old = now - 5 * DAY
    create_partition(connection, table="jobs_completed", day=old.date(), lock_timeout=DAY)
    before = list_partitions(connection, table="jobs_completed")
    for completed_at in (old, old + DAY):
        factories.completed_job(completed_at=completed_at)
    recent = factories.completed_job(completed_at=now)

    Partitioner(days_ahead=7, retention=2 * DAY, ddl=False).run_once(connection, batch_size=10)

    assert list_partitions(connection, table="jobs_completed") == before
    assert list(CompletedJob.objects.all()) == [recent]


def test_old_partitions_can_be_detached_with_their_rows_even_twice(connection):
    old = (factories.server_now() - 40 * DAY).astimezone(UTC)
    names = [f"jobs_completed_{old:%Y%m%d}_archived{number}" for number in ("", 2)]
    archiver = Partitioner(days_ahead=0, retention=30 * DAY, detaches=True)
    try:
        for name in names:
            job = factories.completed_job(completed_at=old)
            for _ in range(2):
                archiver.run_once(connection, batch_size=10)

            assert not CompletedJob.objects.exists()
            assert connection.execute(f"SELECT id FROM {name}").fetchall() == [(job.id,)]
    finally:
        archives = "SELECT tablename FROM pg_tables WHERE tablename ~ '_archived'"
        for (name,) in connection.execute(archives).fetchall():
            connection.execute(f"DROP TABLE {name}")


def test_without_ddl_history_that_is_to_be_archived_is_not_deleted(connection):
    factories.completed_job(completed_at=factories.server_now() - 40 * DAY)

    archiver = Partitioner(days_ahead=0, retention=DAY, ddl=False, detaches=True)
    archiver.run_once(connection, batch_size=10)

    assert CompletedJob.objects.exists()


def test_a_locked_table_asks_for_a_retry(connection, connect):
    service, reader = Partitioner(days_ahead=1, retention=None), connect()
    with reader.transaction():
        reader.execute("SELECT FROM jobs_completed")
        assert service.run_once(connection, batch_size=10).is_blocked

    report = service.run_once(connection, batch_size=10)

    assert (len(report.touched), report.is_blocked) == (2, False)


@pytest.mark.parametrize(
    "service",
    [
        Partitioner(days_ahead=0, retention=DAY, ddl=False),
        HistoryPruner(queue_retention={"default": DAY}, job_retention={}),
    ],
    ids=lambda service: service.name,
)
def test_more_than_one_batch_of_old_jobs_is_deleted(connection, service):
    for _ in range(3):
        factories.completed_job(completed_at=factories.server_now() - 2 * DAY)

    reports = [service.run_once(connection, batch_size=2) for _ in range(2)]

    assert [(len(report.touched), report.is_full) for report in reports] == [(2, True), (1, False)]


def test_no_partition_is_created_that_would_break_logical_replication(connection, caplog):
    with connection.transaction(force_rollback=True):
        connection.execute("CREATE PUBLICATION warehouse FOR TABLE jobs_completed")

        assert not partitioner(days_ahead=0).run_once(connection, batch_size=10).touched
        forced = Partitioner(days_ahead=0, retention=None, ddl=True)
        assert forced.run_once(connection, batch_size=10).touched

    assert "warehouse" in caplog.text


def test_a_partition_includes_its_start_and_excludes_its_end():
    tomorrow = partition_of(date(2026, 3, 11))
    unbounded = [Partition("a", None, tomorrow.starts_at), Partition("z", tomorrow.ends_at, None)]

    assert missing_days(unbounded, NOON, 2) == [date(2026, 3, 11)]
    assert past_retention(unbounded, tomorrow.ends_at, DAY) == unbounded[:1]


def test_an_expired_day_goes_with_the_attempts_and_records_of_its_jobs(connection):
    old, kept = factories.dead_job(completed_at=rows.PAST + DAY / 2), factories.dead_job(attempt=1)
    rows.insert("job_batches", created_at=rows.PAST)
    for job in (old, kept):
        rows.add_step(job.id)
        rows.add_dependency(job.id, rows.OTHER)

    for _ in range(2):
        partitioner(days_ahead=0, retention=DAY).run_once(connection, batch_size=10)

    assert CompletedJob.objects.get() == kept
    assert rows.select("id", "job_batches") == []
    for table in ("job_attempts", "pgjobs_steps", "job_dependencies"):
        assert rows.select("job_id", table) == [kept.id]


def test_each_queue_and_job_name_has_its_own_retention(connection):
    at = factories.server_now() - 2 * DAY
    jobs = [
        factories.completed_job(completed_at=at, **{column: name})
        for column in ("queue_name", "job_name")
        for name in (f"{column}-a", f"{column}-b")
    ]
    pruner = HistoryPruner(
        queue_retention={"queue_name-a": 3 * DAY, "queue_name-b": DAY},
        job_retention={"job_name-a": DAY},
    )

    assert pruner.run_once(connection, batch_size=10).touched == rows.ids(jobs[1:3])
    assert rows.select("id", "jobs_completed") == [jobs[0].id, jobs[3].id]
