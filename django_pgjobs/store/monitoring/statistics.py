"""Cumulative histograms and counters of jobs, summed over all workers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from math import inf
from typing import Final

from ...conf import get_settings
from ..execute import Executor, execute, fetch_rows, fetch_values

#: Upper bounds of the buckets of every histogram, in seconds. Five minutes is the usual target.
BOUNDS: Final = (
    *(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0),
    *(60.0, 300.0, 900.0, 3600.0, inf),
)

#: How long the counts of job names are kept, and the length of their periods after the first day.
PERIODS_KEPT: Final = timedelta(days=7)
MERGED_PERIOD: Final = timedelta(hours=6)

#: Takes the place of the outcome for a suspension, which is stored as a snooze.
SUSPENDED: Final = "suspended"

#: Kinds of statistics other than attempt outcomes. The last two are plain counters.
WAIT: Final = "wait"
CLAIM: Final = "claim"
DEAD: Final = "dead"
LOST: Final = "lost"


@dataclass(frozen=True, slots=True)
class Statistic:
    """One bucket of a histogram, or a count.

    Attributes:
        kind: ``wait``, ``claim``, ``dead``, ``lost``, or an attempt outcome.
        job_name: empty for claims.
        bound: the bucket's upper bound in seconds; 0 for a counter.
        microseconds: the total time of the ``count`` observations.
    """

    kind: str
    queue_name: str
    job_name: str
    bound: float
    count: int
    microseconds: int


def add_statistics(
    connection: Executor, statistics: Sequence[Statistic], *, release: str = ""
) -> None:
    """Append what a process has measured. See sql/finish/add_statistics.sql.

    ``release`` defaults to the one that the project names.
    """
    params = {
        "kinds": [one.kind for one in statistics],
        "queues": [one.queue_name for one in statistics],
        "job_names": [one.job_name for one in statistics],
        "bounds": [float(one.bound) for one in statistics],
        "counts": [one.count for one in statistics],
        "microseconds": [one.microseconds for one in statistics],
        "release": release or get_settings().current_release,
    }
    execute(connection, "finish/add_statistics", params)


def read_statistics(connection: Executor) -> list[Statistic]:
    """Return the totals over all processes. See sql/observe/read_statistics.sql."""
    return fetch_rows(connection, "observe/read_statistics", {}, Statistic)


def merge_statistics(connection: Executor, *, limit: int) -> int:
    """Merge rows that belong to the same bucket; return the number of merged rows.

    See sql/maintain/merge_statistics.sql.
    """
    return len(fetch_values(connection, "maintain/merge_statistics", {"limit": limit}))


def merge_job_periods(connection: Executor, *, after: timedelta, limit: int) -> int:
    """Merge old counts of job names; return how many. See sql/job_names/merge_job_periods.sql."""
    params = {"after": after, "length": MERGED_PERIOD, "limit": limit}
    return len(fetch_values(connection, "job_names/merge_job_periods", params))


def prune_job_periods(connection: Executor, *, kept: timedelta, limit: int) -> int:
    """Delete old counts of job names; return how many. See sql/job_names/prune_job_periods.sql."""
    params = {"kept": kept, "limit": limit}
    return len(fetch_values(connection, "job_names/prune_job_periods", params))
