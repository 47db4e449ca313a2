"""Missed days that are too large to move under a lock stay in the DEFAULT partition."""

from __future__ import annotations

from datetime import UTC, timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.maintenance.partitions import Partitioner
from django_pgjobs.models import JobCursor
from django_pgjobs.monitoring.status.health import read_health
from tests import factories

DAY = timedelta(days=1)

FILL = """
INSERT INTO jobs_completed (id, tenant_id, created_at, scheduled_at, completed_at, status, attempt,
    max_attempts, claims, generation, priority, payload_version, job_name, queue_name, payload)
SELECT nextval('jobs_id'), 0, at, at, at, 'completed', 1, 3, 1, 0, 0, 1, 'old', 'default',
    (SELECT jsonb_build_object('text', string_agg(md5(n::text), '')) FROM generate_series(1, %s) n)
FROM generate_series(1, %s), (SELECT %s::timestamptz AS at) AS day
"""


def miss_day(connection, days_ago, *, rows=5000, width=1000):
    """Add finished jobs. By default, they fill more pages than one statement deletes."""
    at = factories.server_now().astimezone(UTC) - days_ago * DAY
    connection.execute(FILL, [width // 32, rows, at])
    return at


def count(connection, table="jobs_completed_default"):
    return connection.execute(f"SELECT count(*) FROM {table}").fetchone()[0]


def maintain(connection, **options):
    service = Partitioner(days_ahead=3, retention=30 * DAY, **options)
    return service.run_once(connection, batch_size=10)


@pytest.mark.parametrize(("age", "rows", "width"), [(3, 5000, 1000), (0, 30, 100_000)])
def test_a_large_day_stays_and_the_history_is_not_locked(connection, connect, age, rows, width):
    miss_day(connection, age, rows=rows, width=width)
    reader = connect()

    with reader.transaction():
        reader.execute("LOCK TABLE ONLY jobs_completed IN ACCESS SHARE MODE")
        report = maintain(connection)

    assert not report.is_blocked
    assert count(connection) == rows
    Inspector().run_once(connection, batch_size=10)
    problems = read_health(connection, get_settings()).problems
    assert not [problem.text for problem in problems if "partition" in problem.text]


def test_an_expired_day_is_deleted_while_others_read(connection, connect):
    miss_day(connection, 3)
    maintain(connection)
    dead = factories.dead_job(completed_at=miss_day(connection, 40))
    JobCursor.objects.create(job_id=dead.id, fence_token=1, cursor=1)
    reader = connect()

    with reader.transaction():
        assert count(reader, "jobs_completed") == 10_001
        maintain(connection)

    assert count(connection) == count(connection, "jobs_completed") == 5000
    assert not JobCursor.objects.exists()


def test_an_expired_day_is_archived_like_a_partition(connection):
    archive = f"jobs_completed_{miss_day(connection, 40):%Y%m%d}_archived"
    with connection.transaction(force_rollback=True):
        connection.execute("ALTER TABLE jobs_completed ENABLE ROW LEVEL SECURITY")

        maintain(connection, detaches=True)

        assert (count(connection, "jobs_completed"), count(connection, archive)) == (0, 5000)
        assert count(connection, f"pg_class WHERE relname = '{archive}' AND relrowsecurity") == 1
