"""``history``: the time and the locks of lookups by id, with 30, 300 and 900 days of history."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from statistics import median
from time import perf_counter
from typing import Final

from django.db import connection, transaction

from django_pgjobs.maintenance.partitions import IdRangeKeeper
from django_pgjobs.store.connections.sessions import connect
from django_pgjobs.store.maintenance.partitions import PARTITIONED, create_partition

from .context import Context
from .database import our_database

_DAYS: Final = (30, 300, 900)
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


def run(context: Context) -> None:
    """Measure, print and record each lookup, for a job in the middle of the history."""
    with our_database(context.server_url, "history"):
        for present, days in zip((0, *_DAYS), context.pick(_DAYS, _DAYS[:1]), strict=False):
            add_days(range(present + 1, days + 1))
            for name, lookup in _lookups(_first_id(days // 2)).items():
                times, locks = zip(*(_measure(lookup) for _ in range(7)), strict=True)
                row = {"lookup": name, "days": days, "ms": median(times), "locks": locks[-1]}
                # It has a connection of its own, whose locks are gone when it returns.
                unknown = {"locks": None} if name == "health()" else {}
                context.report.add("history", row | unknown)
    context.report.print_table(
        "history",
        "history: lookups by id, and the locks that their transaction then holds",
        ["lookup", "days", "ms", "locks"],
    )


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


def _lookups(job_id: int) -> dict[str, Callable[[], object]]:
    from django_pgjobs import get_job, monitoring, operations  # noqa: PLC0415
    from django_pgjobs.models.jobs import CompletedJob, find_job  # noqa: PLC0415

    from .jobs import nothing  # noqa: PLC0415

    return {
        "every partition (ORM)": lambda: CompletedJob.objects.get(pk=job_id),
        "get_job()": lambda: get_job(job_id),
        "after=": lambda: nothing.using(after=job_id).enqueue(),
        "purge()": lambda: operations.purge(job_id),
        "health()": monitoring.health,
        "unknown id": lambda: find_job(1),
    }


def _measure(lookup: Callable[[], object]) -> tuple[float, int]:
    """Return the milliseconds and the locks of a call, and roll it back."""
    with transaction.atomic(), connection.cursor() as cursor:
        began = perf_counter()
        lookup()
        took = perf_counter() - began
        cursor.execute("SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid()")
        ((locks,),) = cursor.fetchall()
        transaction.set_rollback(True)
    return took * 1000, locks
