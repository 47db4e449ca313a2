"""Autoscaling: how many worker slots each queue needs.

Little's law gives the steady load: the arrival rate times the mean run time. Slots for the backlog
are added on top, so that its oldest job starts well within the queue's target. As the backlog
drains, the jobs left and the time left shrink together, so the answer stays stable.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from math import ceil
from typing import Final

from ..administration.all_shards import on_all_shards
from ..conf import get_connection, get_settings
from ..states import Outcome
from ..store.monitoring.queues import QueueState
from ..store.monitoring.statistics import QueueHistory, Statistic, read_history, read_statistics
from .status.health import read_queue_states
from .status.problems import COUNT_AT_MOST

#: Jobs arrive unevenly, so ask for more slots than the average load needs.
_HEADROOM: Final = 1.25

#: Plan to clear a backlog within this fraction of the target, because workers take time to start.
_PLANNED: Final = 0.5

#: However late the jobs are, allow at least this fraction of the target to clear them.
_LEAST: Final = 0.1

#: The assumed run time, in seconds, in a queue that has no finished attempts yet.
_UNKNOWN: Final = 1.0


@on_all_shards
def read_wanted_slots(*queues: str) -> int:
    """Return how many worker slots the given queues need, for an autoscaler.

    Args:
        queues: the queues that the scaled workers serve. Defaults to all queues.

    Raises:
        DatabaseError: the database does not respond.
    """
    connection = get_connection()
    wanted = wanted_slots(
        read_queue_states(connection, unresponsive_after=get_settings().unresponsive_after),
        read_history(connection),
        read_statistics(connection),
    )
    return sum(slots for queue, slots in wanted.items() if not queues or queue in queues)


def wanted_slots(
    queues: Iterable[QueueState],
    histories: Iterable[QueueHistory],
    statistics: Iterable[Statistic],
) -> dict[str, int]:
    """Return how many worker slots each queue needs, by queue name."""
    arrivals = {one.queue_name: one.arrived_per_minute or 0.0 for one in histories}
    seconds = _mean_run_times(statistics)
    return {
        queue.queue_name: _slots_of(
            queue,
            per_second=arrivals.get(queue.queue_name, 0.0) / 60,
            seconds=seconds.get(queue.queue_name, _UNKNOWN),
        )
        for queue in queues
    }


def _slots_of(queue: QueueState, *, per_second: float, seconds: float) -> int:
    if queue.is_paused:
        return queue.running
    target = queue.target.total_seconds()
    age = queue.oldest_pending_age.total_seconds() if queue.oldest_pending_age else 0.0
    # If the count hit its bound, the real backlog could be any size.
    is_counted = queue.pending < COUNT_AT_MOST
    time_left = max(is_counted * (_PLANNED * target - age), _LEAST * target)
    steady = per_second * seconds * _HEADROOM
    backlog = queue.pending * seconds / time_left
    # Never scale below the running jobs, which would be interrupted.
    return max(ceil(steady + backlog), queue.running)


def _mean_run_times(statistics: Iterable[Statistic]) -> dict[str, float]:
    """Return the mean run time of an attempt in each queue, in seconds."""
    counts: Counter[str] = Counter()
    microseconds: Counter[str] = Counter()
    for one in statistics:
        if one.kind in Outcome:
            counts[one.queue_name] += one.count
            microseconds[one.queue_name] += one.microseconds
    return {queue: microseconds[queue] / count / 1_000_000 for queue, count in counts.items()}
