"""``capacity``: rows, WAL and bytes on disk for each job, from its enqueue to its vacuum.

The counters are server-wide, so nothing else should use the server.
"""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from datetime import timedelta
from time import monotonic, sleep
from typing import Any, Final

import psycopg
from django.db import connections

from django_pgjobs import enqueue_many
from django_pgjobs.store.claim.claiming import claim_jobs_of_tenant
from django_pgjobs.store.connections.sessions import connect
from django_pgjobs.store.finish.finishing import renew_leases

from .context import Context
from .database import our_database
from .worker import worker


@dataclass(frozen=True, slots=True)
class Case:
    """A kind of job.

    Attributes:
        name: its label in the report.
        size: the size of its argument, which is incompressible.
        failures: attempts that fail before one succeeds.
        delay: before it is due.
        has_key: it has a random unique key.
        is_bulk: all jobs are enqueued in one transaction instead of one each.
        claim: the claim batch size.
        has_checkpoints: run a checkpoint between enqueue and claim, and another before vacuum.
    """

    name: str
    size: int = 100
    failures: int = 0
    delay: timedelta | None = None
    has_key: bool = False
    is_bulk: bool = False
    claim: int = 200
    has_checkpoints: bool = False


CASES: Final = (
    Case("100 bytes"),
    Case("1,000 bytes", size=1_000),
    Case("10,000 bytes", size=10_000),
    Case("in bulk", is_bulk=True),
    Case("delayed", delay=timedelta(seconds=1)),
    Case("with a key", has_key=True),
    Case("fails once", failures=1),
    Case("claimed alone", claim=1),
    Case("across checkpoints", has_checkpoints=True),
)

_COUNTERS: Final = """
SELECT sum(n_tup_ins + n_tup_upd + n_tup_del)::float8 AS rows,
    (pg_current_wal_insert_lsn() - '0/0')::float8 AS "WAL bytes",
    pg_total_relation_size('jobs_active') AS "waiting bytes",
    sum(pg_total_relation_size(relid)) FILTER (WHERE relname ~ '^(jobs_completed|job_attempts)')
        ::float8 AS "history bytes"
FROM pg_stat_user_tables
"""
_COLUMNS: Final = ("rows", "WAL bytes", "waiting bytes", "history bytes")


def run(context: Context) -> None:
    """Measure, print and record what a job of each kind costs."""
    jobs = context.pick(10_000, 3_000)
    for case in CASES:
        with (
            our_database(context.server_url, "capacity"),
            connect("default", "benchmark") as connection,
        ):
            connection.execute("SET statement_timeout = 0; SET lock_timeout = 0")
            context.report.add("capacity", {"job": case.name, **_measure(connection, case, jobs)})
    with (
        our_database(context.server_url, "capacity"),
        connect("default", "benchmark") as connection,
    ):
        context.report.add("capacity", {"job": "a renewal", **_measure_renewals(connection)})
    context.report.print_table(
        "capacity", "capacity: written for each job, with indexes and vacuum", ["job", *_COLUMNS]
    )


def _measure(connection: psycopg.Connection[Any], case: Case, jobs: int) -> dict[str, float]:
    connection.execute("VACUUM (FREEZE, ANALYZE)")
    before = _read_counters(connection)
    _enqueue(case, jobs)
    waiting = _read_counters(connection)
    if case.has_checkpoints:
        connection.execute("CHECKPOINT")
    with worker("--maintain", settings={"CLAIM_BATCH_SIZE": case.claim}, log_level="ERROR"):
        _wait_for_none(connection, "SELECT FROM jobs_active LIMIT 1")
    if case.has_checkpoints:
        connection.execute("CHECKPOINT")
    connection.execute("VACUUM (FREEZE) jobs_active, jobs_completed, job_attempts, job_keys")
    after = _read_counters(connection) | {"waiting bytes": waiting["waiting bytes"]}
    return {name: (after[name] - before[name]) / jobs for name in _COLUMNS}


def _measure_renewals(connection: psycopg.Connection[Any]) -> dict[str, float]:
    jobs, heartbeats = 50, 40
    owner: dict[str, Any] = {"worker_id": "benchmark", "lease": timedelta(minutes=5)}
    _enqueue(CASES[0], jobs)
    claim_jobs_of_tenant(connection, queue="default", tenant_id=0, limit=jobs, **owner)
    attempts = connection.execute("SELECT id, fence_token FROM jobs_active").fetchall()
    before = _read_counters(connection)
    for _ in range(heartbeats):
        renew_leases(connection, attempts, **owner)
    after = _read_counters(connection)
    return {name: (after[name] - before[name]) / jobs / heartbeats for name in _COLUMNS[:2]}


def _enqueue(case: Case, jobs: int) -> None:
    from .jobs import carry  # noqa: PLC0415

    prepared = [
        carry.using(
            delay=case.delay, unique_key=secrets.token_hex(16) if case.has_key else None
        ).prepare(text=secrets.token_hex(case.size // 2), failures=case.failures)
        for _ in range(jobs)
    ]
    for part in [prepared] if case.is_bulk else ([job] for job in prepared):
        enqueue_many(part)


def _read_counters(connection: psycopg.Connection[Any]) -> dict[str, float]:
    # A session reports its counts when it ends, at the latest.
    connections.close_all()
    connection.execute("SELECT pg_stat_force_next_flush()")
    _wait_for_none(
        connection,
        "SELECT FROM pg_stat_activity WHERE datname = current_database() "
        "AND pid <> pg_backend_pid()",
    )
    (row,) = connection.execute(_COUNTERS).fetchall()
    return dict(zip(_COLUMNS, row, strict=True))


def _wait_for_none(connection: psycopg.Connection[Any], query: str) -> None:
    until = monotonic() + 300
    while connection.execute(query.encode()).fetchall():
        assert monotonic() < until, f"It still has rows: {query}"
        sleep(0.2)
