"""The past days of the ordinary site: partitions with a few finished jobs."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final

from django_pgjobs.maintenance.partitions import IdRangeKeeper
from django_pgjobs.store.connections.sessions import connect
from django_pgjobs.store.maintenance.partitions import PARTITIONED, create_partition

_JOBS_PER_DAY: Final = 100
_LAST_ID: Final = 1_000_000

_FILL: Final = """
INSERT INTO jobs_completed (
    id, tenant_id, created_at, scheduled_at, completed_at, status, attempt, max_attempts, claims,
    generation, priority, payload_version, job_name, queue_name, payload
)
SELECT %(first)s + n, 0, %(at)s, %(at)s, %(at)s, 'completed', 1, 1, 1, 0, 0, 1, 'old', 'old', '{}'
FROM generate_series(0, %(jobs)s::integer - 1) AS n
"""


def _first_id(age: int) -> int:
    return _LAST_ID - age * _JOBS_PER_DAY


def add_days(ages: range) -> None:
    """Add the partitions and finished jobs of the days that are ``ages`` days ago."""
    now = datetime.now(UTC)
    with connect("default", "benchmark") as session:
        session.execute("SELECT setval('jobs_id', %s)", [_LAST_ID])
        for age in ages:
            at = now - timedelta(days=age)
            for table in PARTITIONED:
                create_partition(session, table=table, day=at.date(), lock_timeout=timedelta(0))
            session.execute(_FILL, {"first": _first_id(age), "at": at, "jobs": _JOBS_PER_DAY})
        IdRangeKeeper(partitions_per_run=len(ages)).run_once(session, batch_size=1)
