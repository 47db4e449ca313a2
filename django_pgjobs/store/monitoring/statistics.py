"""Histograms and counts of what jobs did, summed up over all workers and for all time."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from typing import Final

from ..execute import Executor, execute, fetch_rows, fetch_values

#: Upper bounds of the buckets of every histogram, in seconds. Five minutes is the usual target.
BOUNDS: Final = (
    *(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0),
    *(60.0, 300.0, 900.0, 3600.0, inf),
)

#: Kinds of statistics besides the outcomes of attempts. The last two are counts without a time.
WAIT: Final = "wait"
CLAIM: Final = "claim"
DEAD: Final = "dead"
LOST: Final = "lost"


@dataclass(frozen=True, slots=True)
class Statistic:
    """One bucket of a histogram, or a count.

    Attributes:
        kind: ``wait``, ``claim``, ``dead``, ``lost``, or an outcome of attempts.
        queue_name: of the jobs.
        job_name: of the jobs; empty for claims.
        bound: upper bound of the bucket in seconds; 0 for a count.
        count: how many.
        microseconds: that these took together.
    """

    kind: str
    queue_name: str
    job_name: str
    bound: float
    count: int
    microseconds: int


def add_statistics(connection: Executor, statistics: Sequence[Statistic]) -> None:
    """Append what a process has measured. See sql/finish/add_statistics.sql."""
    params = {
        "kinds": [one.kind for one in statistics],
        "queues": [one.queue_name for one in statistics],
        "job_names": [one.job_name for one in statistics],
        "bounds": [float(one.bound) for one in statistics],
        "counts": [one.count for one in statistics],
        "microseconds": [one.microseconds for one in statistics],
    }
    execute(connection, "finish/add_statistics", params)


def read_statistics(connection: Executor) -> list[Statistic]:
    """Return the sums of all processes. See sql/observe/read_statistics.sql."""
    return fetch_rows(connection, "observe/read_statistics", {}, Statistic)


def merge_statistics(connection: Executor, *, limit: int) -> int:
    """Merge rows of the same bucket; return how many are left of these.

    See sql/maintain/merge_statistics.sql.
    """
    return len(fetch_values(connection, "maintain/merge_statistics", {"limit": limit}))
