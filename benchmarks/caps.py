"""``caps``: whether a tenant at its cap can use all of its places."""

from __future__ import annotations

from contextlib import ExitStack
from statistics import median
from time import sleep
from typing import Any, Final

import psycopg

from django_pgjobs import enqueue_many
from django_pgjobs.store.sessions import connect

from .context import Context
from .database import our_database
from .worker import finished_rate, worker

_JOBS_A_PLACE: Final = 30
_SECONDS_A_JOB: Final = 0.020

#: Each tenant's number is its cap.
_TENANTS: Final = """
INSERT INTO tenant_config (tenant_id, quota_weight, max_concurrent_jobs, priority_boost)
VALUES (1, 10, 1, 0), (5, 10, 5, 0)
"""


def run(context: Context) -> None:
    """Measure, print and keep how long capped jobs take, with one worker and with two."""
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
                seconds = median(_seconds(connection, cap) for _ in range(context.pick(5, 1)))
                ratio = _JOBS_A_PLACE * _SECONDS_A_JOB / seconds
                row = {"cap": cap, "workers": workers, "seconds": seconds, "ratio": ratio}
                context.report.add("caps", row)
    context.report.print_table(
        "caps",
        "caps: 30 jobs of 20 ms for each place (ratio: to places that are never empty)",
        ["cap", "workers", "seconds", "ratio"],
    )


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
