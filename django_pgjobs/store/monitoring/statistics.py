"""Statistics of jobs, summed over all workers: histograms, counters and counts per minute."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from math import inf
from typing import Any, Final

from ...conf import get_settings
from ..execute import Executor, execute, fetch_rows, fetch_values, run

#: Upper bounds of the buckets of every histogram, in seconds. Five minutes is the usual target.
BOUNDS: Final = (
    *(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0),
    *(60.0, 300.0, 900.0, 3600.0, inf),
)

#: The counts per job name have a row for each half hour. These are how long the rows are kept, and
#: the length of the periods into which they are merged after the first day.
PERIODS_KEPT: Final = timedelta(days=7)
MERGED_PERIOD: Final = timedelta(hours=6)

#: Takes the place of the outcome for a suspension, which is stored as a snooze.
SUSPENDED: Final = "suspended"

#: Kinds of statistics other than attempt outcomes. The last two are plain counters.
WAIT: Final = "wait"
CLAIM: Final = "claim"
DEAD: Final = "dead"
LOST: Final = "lost"


#: A rate is averaged over this many complete minutes.
_RATE_OVER: Final = 5
#: Those minutes in a series. Its last value is the current minute, which isn't complete.
_RATE_MINUTES: Final = slice(-_RATE_OVER - 1, -1)

#: The value of each series of a QueueHistory in a minute that has no row.
_MISSING_MINUTE: Final = (0, 0, 0, 0, None)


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
    """Append what a process has measured.

    ``release`` defaults to the one that the project names.
    """
    params = {
        "kinds": [statistic.kind for statistic in statistics],
        "queues": [statistic.queue_name for statistic in statistics],
        "job_names": [statistic.job_name for statistic in statistics],
        "bounds": [float(statistic.bound) for statistic in statistics],
        "counts": [statistic.count for statistic in statistics],
        "microseconds": [statistic.microseconds for statistic in statistics],
        "release": release or get_settings().current_release,
    }
    execute(connection, "finish/add_statistics", params)


def read_statistics(connection: Executor) -> list[Statistic]:
    """Return the totals over all processes."""
    return fetch_rows(connection, "observe/read_statistics", {}, Statistic)


def merge_statistics(connection: Executor, *, limit: int) -> int:
    """Merge rows that belong to the same bucket; return the number of merged rows."""
    return len(fetch_values(connection, "maintain/merge_statistics", {"limit": limit}))


def merge_job_periods(connection: Executor, *, after: timedelta, limit: int) -> int:
    """Merge the counts per job name that are older than ``after``. Return how many rows."""
    params = {"after": after, "length": MERGED_PERIOD, "limit": limit}
    return len(fetch_values(connection, "job_names/merge_job_periods", params))


def prune_job_periods(connection: Executor, *, kept: timedelta, limit: int) -> int:
    """Delete the counts per job name that are older than ``kept``. Return how many rows."""
    params = {"kept": kept, "limit": limit}
    return len(fetch_values(connection, "job_names/prune_job_periods", params))


# Time series: counts for each queue and minute, for charts and rates.


@dataclass(frozen=True, slots=True)
class MinuteCount:
    """The counts of one queue in one minute.

    Attributes:
        completed: attempts that succeeded.
        failed: attempts that failed and will be retried.
        dead: attempts that failed permanently.
        started: jobs whose first attempt started.
    """

    queue_name: str
    completed: int = 0
    failed: int = 0
    dead: int = 0
    started: int = 0


@dataclass(frozen=True, slots=True)
class QueueHistory:
    """A queue's ``MinuteCount`` values for each minute of the last hour, oldest first.

    ``pending`` is the number of pending jobs, or None for a minute in which it was not recorded.
    """

    queue_name: str
    completed: list[int]
    failed: list[int]
    dead: list[int]
    started: list[int]
    pending: list[int | None]

    @property
    def completed_per_minute(self) -> float:
        """The average number of jobs completed per minute, over the last complete minutes."""
        return sum(self.completed[_RATE_MINUTES]) / _RATE_OVER

    @property
    def arrived_per_minute(self) -> float | None:
        """The average number of jobs that became pending per minute; None if unknown.

        It is the jobs that started plus the growth of the backlog, so producers need not count.
        """
        # The backlog in the minute before those of the average, and in the last of them.
        before = self.pending[-_RATE_OVER - 2]
        after = self.pending[-2]
        if before is None or after is None:
            return None
        started = sum(self.started[_RATE_MINUTES])
        return max(0, started + after - before) / _RATE_OVER


def count_minute(connection: Executor, counts: Sequence[MinuteCount]) -> None:
    """Add counts, sorted by queue, to the current minute."""
    params = {
        "queues": [count.queue_name for count in counts],
        "completed": [count.completed for count in counts],
        "failed": [count.failed for count in counts],
        "dead": [count.dead for count in counts],
        "started": [count.started for count in counts],
    }
    execute(connection, "finish/count_minute", params)


def record_pending(connection: Executor, pending: Mapping[str, int | None]) -> None:
    """Record the number of pending jobs in each queue."""
    queues = sorted(pending)
    params = {"queues": queues, "pending": [pending[queue] for queue in queues]}
    execute(connection, "maintain/record_pending", params)


def read_history(connection: Executor) -> list[QueueHistory]:
    """Return the last hour of each queue."""
    histories = []
    for queue, minutes, *columns in run(connection, "observe/read_history", {}):
        series = [
            _fill_hour(minutes, values, missing)
            for values, missing in zip(columns, _MISSING_MINUTE, strict=True)
        ]
        histories.append(QueueHistory(queue, *series))
    return histories


def _fill_hour(minutes: Sequence[int], values: Sequence[Any], missing: Any) -> list[Any]:
    """Return a value for each minute of the hour."""
    values_by_minute = dict(zip(minutes, values, strict=True))
    return [values_by_minute.get(minute, missing) for minute in range(60)]


def read_periods(connection: Executor, since: datetime, step: timedelta, count: int) -> list[Any]:
    """Return a row for each of ``count`` bars of a chart, each ``step`` long, from ``since`` on.

    A row has the completed jobs, the failed attempts, and the median wait or None, for all queues.
    These periods are unrelated to those of the counts per job name.
    """
    # The start of the history partition that ``since`` is in.
    day = since.astimezone(UTC).replace(hour=0, minute=0)
    params = {"since": since, "until": since + count * step, "day": day, "period": step}
    return list(run(connection, "observe/read_periods", params))


def prune_minutes(connection: Executor, *, kept: timedelta, limit: int) -> int:
    """Remove old counts; return how many."""
    return len(fetch_values(connection, "maintain/prune_minutes", {"kept": kept, "limit": limit}))
