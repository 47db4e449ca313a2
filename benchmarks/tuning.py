"""``tuning``: what the default timeout and the log cost, and how long jobs spread."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from statistics import median
from tempfile import TemporaryFile
from typing import Any, Final

import psycopg

from django_pgjobs import enqueue_many

from .context import Context
from .database import our_database
from .processes import wait_until
from .turns import range_of, ratio_of, take_turns, time_sliced
from .worker import worker

_BASELINE: Final = "no timeout, log off"

#: The keys of PGJOBS, and the level of the log.
_VARIANTS: Final[Mapping[str, tuple[dict[str, Any], str]]] = {
    _BASELINE: ({"DEFAULT_TIMEOUT": None}, "WARNING"),
    "defaults, log off": ({}, "WARNING"),
    "defaults": ({}, "INFO"),
}

_WORKERS: Final = 4
_SHORT_JOBS: Final = 5_000

#: One for each thread, so that they would ideally all run at once.
_LONG_JOBS: Final = 40
_LONG_SECONDS: Final = 3

_IDLE: Final = "SELECT FROM job_workers WHERE idle_since IS NOT NULL"
_SPAN: Final = """
SELECT extract(epoch FROM max(completed_at) - min(started_at))::float8
FROM jobs_completed
WHERE id = ANY (%s)
"""


def run(context: Context) -> None:
    """Measure, print and record the ratios."""
    _measure_throughput(context)
    rounds = [dict(_run_long_jobs(context)) for _ in range(context.pick(2, 1))]
    for name in rounds[0]:
        ratios = [one[name] for one in rounds]
        row = {"their name": name, "ratio": median(ratios), "range": range_of(ratios)}
        context.report.add("long_jobs", row)
    context.report.print_table(
        "long_jobs",
        f"tuning: {_LONG_JOBS} jobs of {_LONG_SECONDS} s after {_SHORT_JOBS:,} short ones, "
        f"on {_WORKERS} workers (ratio: to the ideal time)",
        ["their name", "ratio", "range"],
    )


def _measure_throughput(context: Context) -> None:
    with ExitStack() as stack:
        ways = {}
        for number, (name, (settings, level)) in enumerate(_VARIANTS.items()):
            url = stack.enter_context(our_database(context.server_url, f"tuning_{number}"))
            log = stack.enter_context(TemporaryFile("w")) if level == "INFO" else None
            child = stack.enter_context(worker(settings=settings, log_level=level, log=log))
            ways[name] = stack.enter_context(time_sliced(child, url))
        rates = take_turns(ways, context.pick(60, 3))
    for name, values in rates.items():
        row = {"settings": name, "jobs/s": median(values)}
        context.report.add("tuning", row | ratio_of(values, rates[_BASELINE]))
    context.report.print_table(
        "tuning",
        "tuning: jobs/s of one process, jobs that do nothing",
        ["settings", "jobs/s", "ratio", "margin"],
    )


def _run_long_jobs(context: Context) -> Iterator[tuple[str, float]]:
    """Yield what new workers know about the long jobs, and the ratio to the ideal time."""
    from .jobs import nothing, pause  # noqa: PLC0415

    with ExitStack() as stack:
        url = stack.enter_context(our_database(context.server_url, "long_jobs"))
        connection = stack.enter_context(psycopg.connect(url, autocommit=True))
        for _ in range(_WORKERS):
            stack.enter_context(worker())
        long = [pause.prepare(seconds=_LONG_SECONDS)] * _LONG_JOBS
        for name, short in (
            ("has never run", nothing.prepare()),
            ("is known to be slow", nothing.prepare()),
            ("is that of the short ones", pause.prepare(seconds=0)),
        ):
            wait_until(lambda: connection.execute(_IDLE).rowcount == _WORKERS)
            jobs = enqueue_many([short] * _SHORT_JOBS + long)
            wait_until(lambda: not connection.execute("SELECT FROM jobs_active LIMIT 1").rowcount)
            ((seconds,),) = connection.execute(_SPAN, [[job.id for job in jobs[_SHORT_JOBS:]]])
            yield name, seconds / _LONG_SECONDS
