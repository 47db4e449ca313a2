"""``gates``: what limits cost, and whether blocked jobs delay others."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import timedelta
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import monotonic, sleep
from typing import Any, Final

import psycopg
from django.db import transaction

from django_pgjobs import EnqueuedJob, enqueue_many
from django_pgjobs.store.connections.sessions import connect

from .context import Context
from .database import our_database
from .peers.probe import read_waits
from .rows import analyze, clear
from .worker import finished_rate, worker

#: How many jobs wait for a full limit, ahead of one that does not.
_AHEAD: Final = 5_000

#: How many unrelated jobs wait for parents, and the length of a chain whose first job fails.
_WAITING: Final = 100_000
_CHAIN: Final = 1_000

#: Seconds from when each parent finishes until its child finishes.
_STEPS: Final = """
    SELECT extract(epoch FROM child.completed_at - parent.completed_at)::float8
    FROM jobs_completed AS child
    JOIN job_dependencies AS edge ON edge.job_id = child.id
    JOIN jobs_completed AS parent ON parent.id = edge.parent_id
    WHERE child.id = ANY (%s)
"""


def run(context: Context) -> None:
    """Measure, print and record the rates of jobs at gates, and the wait behind a full one."""
    with (
        our_database(context.server_url, "gates"),
        connect("default", "benchmark") as connection,
    ):
        connection.execute("SET statement_timeout = 0")
        _measure_rates(context, connection)
        for _ in range(context.pick(5, 2)):
            context.report.add("gates_ahead", {"seconds": _measure_wait(connection)})
        _measure_chains(context, connection)
    context.report.print_table(
        "gates",
        "gates: jobs/s of one worker, jobs that do nothing (ratio: to those without a gate)",
        ["jobs with", "jobs/s", "ratio"],
    )
    context.report.print_table(
        "gates_ahead",
        f"gates: until a job begins that was enqueued after {_AHEAD:,} jobs of a full limit",
        ["seconds"],
    )
    context.report.print_table(
        "gates_chains",
        f"gates: chains beside {_WAITING // context.pick(1, 20):,} jobs that wait for others",
        ["what", "seconds"],
    )


def _cases() -> dict[str, Callable[[int], Any]]:
    """Return a function that creates a job of each kind."""
    from .jobs import limited, limited_by_key, nothing  # noqa: PLC0415

    return {
        "no gate": lambda _: nothing.prepare(),
        "a limit": lambda _: limited.prepare(),
        "a limit for each of 100 keys": lambda n: limited_by_key.prepare(key=n % 100),
        "a limit for each of 10,000 keys": lambda n: limited_by_key.prepare(key=n % 10_000),
    }


def _measure_rates(context: Context, connection: psycopg.Connection[Any]) -> None:
    cases, jobs = _cases(), context.pick(20_000, 4_000)
    rates: dict[str, list[float]] = {name: [] for name in cases}
    for _ in range(context.pick(3, 1)):
        for name, prepare in cases.items():
            _load(connection, [prepare(number) for number in range(jobs)])
            with worker():
                rates[name].append(finished_rate(connection, jobs, at_most=60))
    free = rates["no gate"]
    for name, values in rates.items():
        ratio = median(mine / other for mine, other in zip(values, free, strict=True))
        context.report.add("gates", {"jobs with": name, "jobs/s": median(values), "ratio": ratio})


def _measure_wait(connection: psycopg.Connection[Any]) -> float:
    from .jobs import hold_limit, stamp  # noqa: PLC0415

    with TemporaryDirectory() as directory:
        waits = Path(directory) / "waits"
        _load(connection, [hold_limit.prepare()])
        with worker(waits=waits):
            while not connection.execute(
                "SELECT FROM jobs_active WHERE status = 'running'"
            ).fetchall():
                sleep(0.05)
            ahead = [hold_limit.prepare() for _ in range(_AHEAD)]
            enqueue_many([*ahead, stamp.prepare(sent_at=monotonic())])
            until = monotonic() + 30
            while monotonic() < until and not (waits.exists() and waits.stat().st_size):
                sleep(0.05)
        (wait,) = read_waits(waits)
    return wait


def _measure_chains(context: Context, connection: psycopg.Connection[Any]) -> None:
    from .jobs import nothing, refuse  # noqa: PLC0415

    later = nothing.using(delay=timedelta(days=1)).prepare()
    parents = _load(connection, [later] * (_WAITING // context.pick(1, 20)))
    enqueue_many(nothing.using(after=parent).prepare() for parent in parents)
    analyze(connection)
    with worker("--maintain"):
        while connection.execute("SELECT FROM pgjobs_gate_changes LIMIT 1").fetchall():
            sleep(0.1)
        children = []
        for _ in range(context.pick(200, 20)):
            with transaction.atomic():
                children.append(nothing.using(after=nothing.enqueue()).enqueue())
            children[-1].wait(60)
        steps = [row[0] for row in connection.execute(_STEPS, [[job.id for job in children]])]
        with transaction.atomic():
            first = last = refuse.enqueue()
            for _ in range(_CHAIN):
                last = nothing.using(after=last).enqueue()
            began = monotonic()
        while not connection.execute(_STEPS, [[last.id]]).fetchall():
            sleep(0.01)
        cancelled = monotonic() - began
    assert (first.status, last.status) == ("cancelled", "cancelled")
    for what, seconds in (
        ("a step, median", median(steps)),
        ("a step, slowest", max(steps)),
        (f"from the commit of a failing chain of {_CHAIN:,} until it is cancelled", cancelled),
    ):
        context.report.add("gates_chains", {"what": what, "seconds": seconds})


def _load(connection: psycopg.Connection[Any], jobs: Sequence[Any]) -> list[EnqueuedJob]:
    clear(connection)
    enqueued = enqueue_many(jobs)
    analyze(connection)
    connection.execute("CHECKPOINT")
    return enqueued
