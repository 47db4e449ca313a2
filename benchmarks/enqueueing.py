"""``enqueue``: rate of enqueues through Django, compared with bare INSERTs."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from statistics import median
from time import perf_counter
from typing import Any, Final

import psycopg
from django.db import connection as django_connection
from django.db import transaction

from django_pgjobs import enqueue_many
from django_pgjobs.producer import inserting
from django_pgjobs.producer.waking import awake
from django_pgjobs.store.connections.sessions import connect

from .context import Context
from .database import our_database
from .rows import clear

#: A bare INSERT of our columns, without checks and without a result.
_BARE_ONE: Final = """
INSERT INTO jobs_active (
    epoch, created_at, scheduled_at, status, job_name, queue_name, payload
)
VALUES (1, now(), now(), 'pending', %s, %s, %s)
"""

_BARE_MANY: Final = """
INSERT INTO jobs_active (
    epoch, created_at, scheduled_at, status, job_name, queue_name, payload
)
SELECT 1, now(), now(), 'pending', 'benchmarks.jobs.nothing', 'default', payload
FROM unnest(%s::jsonb[]) AS payload
"""

#: Nobody listens on its channel, because the cost of listening falls on the worker.
_IDLE_WORKER: Final = """
INSERT INTO job_workers (
    worker_id, hostname, pid, queues, concurrency, started_at, heartbeat_at, channel, idle_since,
    idle_queues
)
VALUES ('idle', 'localhost', 1, '{default}', 10, now(), now(), 'idle', now(), '{default}')
"""

_NEVER: Final = 10**9


def run(context: Context) -> None:
    """Measure, print and record the rates of single enqueues and bulk inserts."""
    with (
        our_database(context.server_url, "enqueue"),
        connect("default", "benchmark") as connection,
    ):
        _measure_single(context, connection)
        for count in context.pick((10, 100, 300, 500, 1_000, 10_000, 100_000), (10, 500, 10_000)):
            context.report.add("enqueue_many", _measure_many(context, connection, count))
    context.report.print_table(
        "enqueue",
        "enqueue: with the commit, 1 client (ratio: how fast beside the bare INSERT by Django in "
        "the same kind of transaction)",
        ["transaction", "how", "µs a job", "ratio"],
    )
    context.report.print_table(
        "enqueue_many",
        "enqueue_many: rows/s of one transaction, arguments encoded "
        f"(COPY from {inserting.MIN_JOBS_FOR_COPY:,} rows on)",
        ["rows", "INSERT", "COPY", "COPY/INSERT", "as chosen", "bare INSERT", "ratio"],
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Way:
    """A way to write jobs.

    Attributes:
        transaction: what is committed at once; ways are compared with the bare INSERT of the same.
        how: its name.
        act: the function that writes the jobs.
        jobs: how many jobs one call writes.
        has_idle_worker: whether there is one to notify.
    """

    transaction: str
    how: str
    act: Callable[[], object]
    jobs: int = 1
    has_idle_worker: bool = False


def _measure_single(context: Context, connection: psycopg.Connection[Any]) -> None:
    ways = _ways()
    rounds = context.pick(30, 8)
    times: dict[Way, list[float]] = {way: [] for way in ways}
    for number in range(rounds):
        clear(connection)
        # Alternate the direction, so that no variant always follows the same one.
        for way in ways if number % 2 else reversed(ways):
            _let_worker_idle(connection, is_idle=way.has_idle_worker)
            times[way].append(_seconds_each(way.act, context.pick(40, 20)) / way.jobs)
    for way in ways:
        base = next(times[bare] for bare in ways if bare.transaction == way.transaction)
        ratio = median(bare / mine for mine, bare in zip(times[way], base, strict=True))
        context.report.add(
            "enqueue",
            {
                "transaction": way.transaction,
                "how": way.how,
                "µs a job": median(times[way]) * 1e6,
                "ratio": ratio,
            },
        )


def _ways() -> list[Way]:
    # Import after django.setup().
    from .jobs import nothing  # noqa: PLC0415

    def insert() -> None:
        with django_connection.cursor() as cursor:
            cursor.execute(_BARE_ONE, ["benchmarks.jobs.nothing", "default", "{}"])

    def ten(act: Callable[[], object]) -> Callable[[], object]:
        return transaction.atomic(lambda: [act() for _ in range(10)])

    return [
        Way(transaction=name, how=how, act=wrap(act), jobs=jobs, has_idle_worker=is_idle)
        for name, jobs, wrap in (
            ("atomic()", 1, transaction.atomic),
            ("atomic(), 10 jobs", 10, ten),
            ("autocommit", 1, lambda act: act),
        )
        for how, act, is_idle in (
            ("bare INSERT", insert, False),
            ("enqueue(), no worker idle", nothing.enqueue, False),
            ("enqueue(), a worker idle", nothing.enqueue, True),
        )
    ]


def _let_worker_idle(connection: psycopg.Connection[Any], *, is_idle: bool) -> None:
    """Add or remove the idle worker, and clear the producer's cache of idle workers."""
    connection.execute("DELETE FROM job_workers")
    if is_idle:
        connection.execute(_IDLE_WORKER)
    awake.forget()


def _seconds_each(act: Callable[[], object], count: int) -> float:
    act()
    return _seconds(lambda: [act() for _ in range(count)]) / count


def _measure_many(
    context: Context, connection: psycopg.Connection[Any], count: int
) -> dict[str, Any]:
    rounds = max(3, context.pick(20_000, 5_000) // count)
    rates: dict[str, list[float]] = {"INSERT": [], "COPY": [], "bare INSERT": []}
    for _ in range(min(rounds, 200)):
        for way, seconds in _each_way(connection, count).items():
            rates[way].append(count / seconds)
    clear(connection)
    insert, copy, bare = (median(rates[way]) for way in ("INSERT", "COPY", "bare INSERT"))
    chosen = copy if count >= inserting.MIN_JOBS_FOR_COPY else insert
    return {
        "rows": count,
        "INSERT": insert,
        "COPY": copy,
        "COPY/INSERT": copy / insert,
        "as chosen": chosen,
        "bare INSERT": bare,
        "ratio": chosen / bare,
    }


def _each_way(connection: psycopg.Connection[Any], count: int) -> dict[str, float]:
    bare = [f'{{"number": {number}}}' for number in range(count)]
    return {
        "INSERT": _seconds(lambda: _enqueue_many(count, copy_from=_NEVER)),
        "COPY": _seconds(lambda: _enqueue_many(count, copy_from=1)),
        "bare INSERT": _seconds(lambda: connection.execute(_BARE_MANY, [bare])),
    }


def _enqueue_many(count: int, *, copy_from: int) -> None:
    from .jobs import numbered  # noqa: PLC0415

    chosen = inserting.MIN_JOBS_FOR_COPY
    inserting.MIN_JOBS_FOR_COPY = copy_from  # type: ignore[misc]
    try:
        enqueue_many(numbered.prepare(number=number) for number in range(count))
    finally:
        inserting.MIN_JOBS_FOR_COPY = chosen  # type: ignore[misc]


def _seconds(act: Callable[[], object]) -> float:
    began = perf_counter()
    act()
    return perf_counter() - began
