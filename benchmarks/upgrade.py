"""``upgrade``: how long each migration locks a large database of format 1."""

from __future__ import annotations

import subprocess
from datetime import UTC, datetime, timedelta
from time import perf_counter
from typing import Any, Final

import psycopg
from django.core.management import call_command
from django.db import connections
from django.db.migrations.executor import MigrationExecutor

from django_pgjobs.observability.database.schema import list_unapplied
from django_pgjobs.store.maintenance.partitions import PARTITIONED, create_partition

from .context import Context
from .database import our_database
from .processes import CHECKOUT

_FORMAT_1: Final = "7805a09:django_pgjobs/migrations/sql/0001_initial.up.sql"
_DAYS: Final = 90

#: One job in ten has died, after one attempt.
_HISTORY: Final = """
    WITH jobs AS (
        INSERT INTO jobs_completed (
            id, tenant_id, created_at, scheduled_at, completed_at, status, attempt, max_attempts,
            claims, generation, priority, payload_version, job_name, queue_name, fingerprint,
            payload
        )
        SELECT nextval('jobs_id'), n %% 100, at, at, at,
            CASE WHEN n %% 10 = 0 THEN 'dead' ELSE 'completed' END::job_status,
            1, 1, 1, 0, 0, 1, 'shop.jobs.send_receipt', 'default',
            CASE WHEN n %% 10 = 0 THEN md5((n %% 70)::text) END,
            jsonb_build_object('order_id', n, 'note', repeat('x', 100))
        FROM generate_series(1, %(jobs)s) AS n,
            LATERAL (SELECT now() - (1 - n::float8 / %(jobs)s) * %(age)s AS at) AS time
        RETURNING id, tenant_id, completed_at, job_name, queue_name, fingerprint
    )
    INSERT INTO job_attempts
    SELECT id, tenant_id, id, completed_at, completed_at, 1, 0, 1, job_name, queue_name, 'worker',
        'failed', 'ValueError', 'No.', repeat('traceback ', 100), fingerprint
    FROM jobs
    WHERE fingerprint IS NOT NULL
"""

#: One in ten is held by a breaker, and so is updated.
_UNFINISHED: Final = """
    INSERT INTO jobs_active (
        epoch, tenant_id, created_at, scheduled_at, status, held_by, job_name, payload
    )
    SELECT 1, n %% 100, now(), now(),
        CASE WHEN n %% 10 = 0 THEN 'blocked' ELSE 'pending' END::job_status,
        CASE WHEN n %% 10 = 0 THEN 'bank' END, 'shop.jobs.send_receipt',
        jsonb_build_object('order_id', n, 'note', repeat('x', 100))
    FROM generate_series(1, %(jobs)s) AS n
"""


def run(context: Context) -> None:
    """Measure, print and record the time of each migration."""
    history, unfinished = context.pick((1_000_000, 100_000), (100_000, 10_000))
    with our_database(context.server_url, "upgrade") as url:
        call_command("migrate", "django_pgjobs", "zero", verbosity=0)
        with psycopg.connect(url, autocommit=True) as connection:
            _create_format_1(connection, history, unfinished)
            began = perf_counter()
            connection.execute("CREATE TABLE copied AS TABLE jobs_completed")
            copying = perf_counter() - began
        call_command("migrate", "django_pgjobs", "0001", fake=True, verbosity=0)
        for name in list_unapplied(connections["default"]):
            executor = MigrationExecutor(connections["default"])
            began = perf_counter()
            executor.migrate([("django_pgjobs", name)])
            seconds = perf_counter() - began
            row = {"migration": name, "seconds": seconds, "ratio": seconds / copying}
            context.report.add("upgrade", row)
    context.report.print_table(
        "upgrade",
        f"upgrade: {history:,} finished and {unfinished:,} unfinished jobs "
        "(ratio: to copying the history without its indexes)",
        ["migration", "seconds", "ratio"],
    )


def _create_format_1(connection: psycopg.Connection[Any], history: int, unfinished: int) -> None:
    connection.execute(subprocess.check_output(["git", "show", _FORMAT_1], cwd=CHECKOUT))
    for days in range(_DAYS + 1):
        day = datetime.now(UTC).date() - timedelta(days)
        for table in PARTITIONED:
            create_partition(connection, table=table, day=day, lock_timeout=timedelta(seconds=10))
    connection.execute(_HISTORY, {"jobs": history, "age": timedelta(_DAYS)})
    connection.execute(_UNFINISHED, {"jobs": unfinished})
    connection.execute("VACUUM ANALYZE")
    connection.execute("CHECKPOINT")
