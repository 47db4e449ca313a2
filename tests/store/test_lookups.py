"""Lookups by id lock few partitions of the history, and find a job whatever the hints say."""

from __future__ import annotations

from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection, transaction
from django.db import connection as site
from psycopg import errors

from django_pgjobs import get_job, job, monitoring, operations
from django_pgjobs.exceptions import JobNotFound
from django_pgjobs.maintenance.partitions import IdRangeKeeper
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.models.internal import IdRange
from django_pgjobs.store.connections.sessions import SessionOptions, connect
from django_pgjobs.store.execute import run
from django_pgjobs.store.history import measure_ids, read_lifetimes
from django_pgjobs.store.maintenance.partitions import (
    PARTITIONED,
    create_partition,
    list_partitions,
)
from django_pgjobs.store.shards.ids import find_known_ids
from django_pgjobs.store.sql.expansion import expand
from tests import factories
from tests.store.rows import HOUR, PAST

pytestmark = pytest.mark.usefixtures("tables")

LOCKED_DAYS = r"""
    SELECT DISTINCT right(relname, 8) FROM pg_locks JOIN pg_class ON oid = relation
    WHERE pid = pg_backend_pid() AND relkind = 'r' AND relname ~ '_\d{8}$'
"""
READ = "SELECT id FROM pgjobs_read_finished(%s::bigint[]) ORDER BY id"
NOON = datetime.now(UTC).replace(hour=12)


@job
def follower():
    pass


def ago(days):
    return NOON - timedelta(days)


def add_day(connection, age, tables=PARTITIONED):
    for table in tables:
        create_partition(connection, table=table, day=ago(age).date(), lock_timeout=timedelta(0))


def dead_job(age, **fields):
    created_at = ago(age) - timedelta(hours=1)
    return factories.dead_job(created_at=created_at, completed_at=ago(age), **fields).id


def partition_of(connection, age):
    day = f"{ago(age):%Y%m%d}"
    partitions = list_partitions(connection, table="jobs_completed")
    return next(partition for partition in partitions if day in partition.name)


def measure(connection, **options):
    return IdRangeKeeper(**options).run_once(connection, batch_size=100)


@pytest.fixture
def old(connection):
    """Return the id of the job of 5 days ago, which has measured partitions on both sides."""
    ids = {}
    for age in (6, 5, 4):
        add_day(connection, age)
        ids[age] = dead_job(age)
    measure(connection)
    return ids[5]


@contextmanager
def locking_only(*ages):
    with transaction.atomic(), site.cursor() as cursor:
        yield
        cursor.execute(LOCKED_DAYS)
        assert {day for (day,) in cursor} == {f"{ago(age):%Y%m%d}" for age in ages}


@pytest.mark.parametrize("keeps_state", [True, False], ids=["direct", "pooler"])
def test_measuring_has_the_statement_timeout(old, connection, keeps_state):
    partition = partition_of(connection, 5)
    options = SessionOptions(
        keeps_state=keeps_state,
        statement_timeout=timedelta(milliseconds=200),
        response_timeout=timedelta(seconds=5),
    )

    with connect("default", "test", options) as session, connection.transaction():
        connection.execute("LOCK pgjobs_id_ranges")
        with pytest.raises(errors.QueryCanceled):
            measure_ids(session, partition)


@pytest.mark.parametrize("keeps_state", [True, False], ids=["direct", "pooler"])
def test_measuring_needs_only_its_own_partition(old, connection, keeps_state):
    partition = partition_of(connection, 5)
    IdRange.objects.update(first_id=None, last_id=None)
    options = SessionOptions(keeps_state=keeps_state)

    with connect("default", "test", options) as session, connection.transaction():
        connection.execute(f"LOCK jobs_completed_{ago(4):%Y%m%d}")
        measure_ids(session, partition)

    assert IdRange.objects.filter(first_id=old).exists()


def test_lookups_need_only_the_partition_of_their_job(old, connection):
    with connection.transaction(), locking_only(5), site.cursor() as cursor:
        # Planning the others would time out, even if their locks were released afterward.
        cursor.execute("SET LOCAL lock_timeout = '1s'")
        connection.execute(f"LOCK jobs_completed_{ago(4):%Y%m%d}, jobs_completed_{ago(6):%Y%m%d}")

        assert get_job(old).wait(0)
        assert len(ActiveJob.objects.history_of(old).attempts) == 3
        child = follower.using(after=old).enqueue().id
        cursor.execute("SET LOCAL plan_cache_mode = force_generic_plan")
        assert find_known_ids(site, [old, child]) == [old, child]
        cursor.execute(expand(f"@verdicts(ARRAY[{child}::bigint])"))
        assert "did not succeed" in cursor.fetchone()[1]
        assert run(site, "dependencies/read_parents", {"job_id": child})[0][2] == "dead"
        wait = {"awaited_id": old, "kind": "job", "max_bytes": 1000}
        wait |= {"large_bytes": 1000, "room_for_large": 1000}
        assert "dead" in run(site, "steps/read_awaited", wait)[0][3]
        cursor.execute("SET LOCAL plan_cache_mode = auto")
        operations.purge([old])

    assert ActiveJob.objects.history_of(old) is None


def test_unfinished_and_unknown_jobs_leave_no_old_partition_locked(old):
    retrying = factories.failed_job(created_at=ago(1)).id
    JobAttempt.objects.update(error_class="ValueError", error_message="no")

    with locking_only():
        assert get_job(retrying).error == "no"
        follower.using(after=retrying).enqueue()
        for unknown in (retrying + 100, 2**63 - 1, 2**70):
            with pytest.raises(JobNotFound):
                get_job(unknown)


def test_the_health_check_needs_no_old_partition(connection):
    add_day(connection, 60)
    factories.dead_job()
    factories.pending_job(claims=100, started_at=ago(1))
    with connection.transaction():
        for table in PARTITIONED:
            connection.execute(f"LOCK {table}_{ago(60):%Y%m%d}")

        assert [queue["queue"] for queue in monitoring.health()["queues"]] == ["default"]


def test_jobs_that_the_hints_miss_are_found(old, connection):
    """As after a restore, a move between shards, or a jump of the clock in either direction."""
    CompletedJob.objects.filter(pk=old).update(completed_at=ago(4))
    ids = [old, *(dead_job(age) for age in (5000, 6, 2, 1, 0, -1, -5000))]

    assert [get_job(one).id for one in ids] == ids
    assert [one for (one,) in connection.execute(READ, [ids * 2])] == ids


@pytest.mark.slow
def test_a_search_without_hints_has_no_gaps(connection, connect):
    midnight = NOON.replace(hour=0, minute=0, second=0, microsecond=0)
    ids = [factories.completed_job(completed_at=midnight - timedelta(age)).id for age in range(70)]
    for age in range(65):
        if age != 15:
            add_day(connection, age, ["jobs_completed"])
    # This snapshot sees one job in the DEFAULT partition, amid days that all have their own.
    earlier = connect()
    earlier.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    add_day(connection, 15, ["jobs_completed"])

    for reader in (connection, earlier):
        assert [one for (one,) in reader.execute(READ, [ids])] == ids


def test_attempts_from_a_wrong_clock_are_read_and_purged(old):
    JobAttempt.objects.filter(job_id=old, claim=2).update(finished_at=ago(6))

    assert len(ActiveJob.objects.history_of(old).attempts) == 3
    operations.purge([old])
    assert ActiveJob.objects.history_of(old) is None


def test_a_snapshot_finds_a_job_that_has_since_left_the_default_partition(connection, connect):
    job_id, reader = dead_job(5), connect()
    reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    add_day(connection, 5)

    assert reader.execute(READ, [[job_id]]).fetchall() == [(job_id,)]


def test_no_partition_is_dropped_between_a_snapshot_and_its_search(old, connection):
    with transaction.atomic(), site.cursor() as cursor:
        cursor.execute(expand(f"SELECT FROM @finished_jobs(ARRAY[{old}::bigint]) LIMIT 0"))
        connection.execute("SET lock_timeout = 1")

        with pytest.raises(errors.LockNotAvailable):
            connection.execute(f"DROP TABLE jobs_completed_{ago(5):%Y%m%d}")


def test_a_role_without_the_hints_finds_only_its_tenants_jobs(old, connection, role):
    own = dead_job(5, tenant_id=7)
    with connection.transaction(force_rollback=True):
        connection.execute(
            f"REVOKE ALL ON pgjobs_id_ranges FROM {role}; "
            "ALTER TABLE jobs_completed ENABLE ROW LEVEL SECURITY; "
            f"CREATE POLICY own ON jobs_completed USING (tenant_id = 7); SET LOCAL ROLE {role}"
        )

        assert connection.execute(READ, [[old, own]]).fetchall() == [(own,)]


def test_hints_are_renewed_daily_and_leave_with_their_partition(old, connection):
    moved = dead_job(5, id=10**12 + 1)
    assert not measure(connection).touched
    IdRange.objects.update(measured_at=ago(2))
    connection.execute(f"DROP TABLE jobs_completed_{ago(6):%Y%m%d}")

    assert [measure(connection, partitions_per_run=1).is_full for _ in range(2)] == [True, False]
    ranges = IdRange.objects.exclude(first_id=None).values_list("first_id", "last_id")
    assert sorted(set(ranges)) == [(old, old), (old + 1, old + 1), (moved, moved)]


def test_the_period_to_search_spans_all_jobs_even_after_the_clock_was_set_back():
    first = factories.completed_job(created_at=PAST + HOUR, completed_at=PAST)
    last = factories.dead_job(completed_at=PAST + 2 * HOUR)

    period = read_lifetimes(connection, [first.id, last.id])

    assert (period["since"], period["until"]) == (PAST, last.completed_at)
