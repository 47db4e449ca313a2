"""``caps``: whether a tenant can use all the slots that its cap allows."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from operator import sub
from pathlib import Path
from statistics import median
from time import perf_counter, sleep
from typing import Any, Final

import psycopg

from django_pgjobs import enqueue_many
from django_pgjobs.store.connections.sessions import connect

from .context import Context
from .database import our_database
from .turns import ratio_of, take_turns
from .worker import finished_rate, worker

_JOBS_A_PLACE: Final = 30
_SECONDS_A_JOB: Final = 0.020
_STATISTICS: Final = Path("/proc/stat")

#: Each tenant's ID is also its cap.
_TENANTS: Final = """
INSERT INTO tenant_config (tenant_id, quota_weight, max_concurrent_jobs, priority_boost)
VALUES (1, 10, 1, 0), (5, 10, 5, 0)
"""


def run(context: Context) -> None:
    """Measure, print and record how long capped jobs take, with one worker and with two."""
    with (
        our_database(context.server_url, "caps"),
        connect("default", "benchmark") as connection,
        ExitStack() as stack,
    ):
        connection.execute(_TENANTS)
        for workers in (1, 2):
            stack.enter_context(worker())
            while connection.execute("SELECT FROM job_workers").rowcount < workers:
                sleep(0.1)
            for cap in (1, 5):
                ways = {
                    "seconds": partial(_seconds, connection, cap),
                    "bare threads": partial(_seconds_of_threads, cap),
                }
                before = _processor_ticks()
                times = take_turns(ways, context.pick(25, 2))
                used, stolen = map(sub, _processor_ticks(), before)
                row = {"cap": cap, "workers": workers} | {n: median(times[n]) for n in ways}
                row["steal"] = f"{stolen / max(1, used + stolen):.0%}"
                context.report.add("caps", row | ratio_of(times["bare threads"], times["seconds"]))
    context.report.print_table(
        "caps",
        "caps: 30 jobs of 20 ms for each place (ratio: to as many threads without a queue)",
        ["cap", "workers", "seconds", "bare threads", "ratio", "margin", "steal"],
    )


def _processor_ticks() -> tuple[int, int]:
    """Return this machine's busy CPU time and its steal time.

    A dozen thread and process wake-ups separate two jobs, and the hypervisor can delay each one.
    """
    if not _STATISTICS.exists():
        return 0, 0
    user, nice, system, _idle, _io, *interrupts, stolen = map(
        int, _STATISTICS.read_text(encoding="ascii").split()[1:9]
    )
    return user + nice + system + sum(interrupts), stolen


def _seconds_of_threads(places: int) -> float:
    """Return how long the same jobs would take if no slot were ever empty."""
    began = perf_counter()
    with ThreadPoolExecutor(places) as threads:
        list(threads.map(sleep, [_SECONDS_A_JOB] * places * _JOBS_A_PLACE))
    return perf_counter() - began


def _seconds(connection: psycopg.Connection[Any], cap: int) -> float:
    """Return the time from the enqueue of a tenant's jobs to the completion of the last."""
    from .jobs import pause  # noqa: PLC0415

    connection.execute("DELETE FROM jobs_completed")
    jobs = [pause.using(tenant=cap).prepare(seconds=_SECONDS_A_JOB)] * cap * _JOBS_A_PLACE
    enqueue_many(jobs)
    finished_rate(connection, len(jobs), at_most=60)
    ((took,),) = connection.execute(
        "SELECT max(completed_at) - min(created_at) FROM jobs_completed"
    )
    return float(took.total_seconds())
