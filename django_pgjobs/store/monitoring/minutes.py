"""Time series: counts for each queue and minute, for charts and rates."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

from ..execute import Executor, execute, fetch_values, run

#: A rate is averaged over this many complete minutes.
_RATE_OVER: Final = 5

#: The value of each series of a QueueHistory in a minute that has no row.
_NOTHING: Final = (0, 0, 0, 0, None)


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
        return sum(self.completed[-_RATE_OVER - 1 : -1]) / _RATE_OVER

    @property
    def arrived_per_minute(self) -> float | None:
        """The average number of jobs that became pending per minute; None if unknown.

        It is the jobs that started plus the growth of the backlog, so producers need not count.
        """
        before, after = self.pending[-_RATE_OVER - 2], self.pending[-2]
        if before is None or after is None:
            return None
        started = sum(self.started[-_RATE_OVER - 1 : -1])
        return max(0, started + after - before) / _RATE_OVER


def count_minute(connection: Executor, counts: Sequence[MinuteCount]) -> None:
    """Add counts, sorted by queue, to the current minute. See sql/finish/count_minute.sql."""
    params = {
        "queues": [count.queue_name for count in counts],
        "completed": [count.completed for count in counts],
        "failed": [count.failed for count in counts],
        "dead": [count.dead for count in counts],
        "started": [count.started for count in counts],
    }
    execute(connection, "finish/count_minute", params)


def record_pending(connection: Executor, pending: Mapping[str, int | None]) -> None:
    """Record the number of pending jobs in each queue. See sql/maintain/record_pending.sql."""
    queues = sorted(pending)
    params = {"queues": queues, "pending": [pending[queue] for queue in queues]}
    execute(connection, "maintain/record_pending", params)


def read_history(connection: Executor) -> list[QueueHistory]:
    """Return the last hour of each queue. See sql/observe/read_history.sql."""
    return [
        QueueHistory(
            queue, *(_spread(minutes, *pair) for pair in zip(columns, _NOTHING, strict=True))
        )
        for queue, minutes, *columns in run(connection, "observe/read_history", {})
    ]


def _spread(minutes: Sequence[int], values: Sequence[Any], missing: Any) -> list[Any]:
    """Return a value for each minute of the hour."""
    known = dict(zip(minutes, values, strict=True))
    return [known.get(minute, missing) for minute in range(60)]


def prune_minutes(connection: Executor, *, kept: timedelta, limit: int) -> int:
    """Remove old counts; return how many. See sql/maintain/prune_minutes.sql."""
    return len(fetch_values(connection, "maintain/prune_minutes", {"kept": kept, "limit": limit}))
