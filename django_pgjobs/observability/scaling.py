"""Autoscaling: how many jobs of each queue should run at a time.

Little's law gives the steady part: jobs that come in a second, times the seconds that each takes.
What has piled up comes on top, so that its oldest job begins well within the queue's target. While
that is worked off, jobs left and time left shrink together, and the answer stays the same.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from math import ceil
from typing import Final

from django.db import connections

from ..administration.all_shards import on_all_shards
from ..conf import get_settings
from ..states import Outcome
from ..store.monitoring.minutes import QueueHistory, read_history
from ..store.monitoring.queues import QueueState
from ..store.monitoring.statistics import Statistic, read_statistics
from .health import read_queue_states
from .problems import COUNT_AT_MOST

#: Jobs do not come evenly: more slots than they fill on average.
_HEADROOM: Final = 1.25

#: The part of the target in which a backlog should be gone. New workers take time to start.
_PLANNED: Final = 0.5

#: The least part of the target to plan with, however late jobs are.
_LEAST: Final = 0.1

#: Seconds that a job takes in a queue that has not completed any.
_UNKNOWN: Final = 1.0


@on_all_shards
def read_wanted_slots(*queues: str) -> int:
    """Return how many jobs of some queues should run at a time, for an autoscaler.

    Args:
        queues: that the workers to be scaled serve; all unless given.

    Raises:
        DatabaseError: the database does not answer.
    """
    settings = get_settings()
    connection = connections[settings.database]
    wanted = wanted_slots(
        read_queue_states(connection, silent_after=settings.silent_after),
        read_history(connection),
        read_statistics(connection),
    )
    return sum(slots for queue, slots in wanted.items() if not queues or queue in queues)


def wanted_slots(
    queues: Iterable[QueueState],
    histories: Iterable[QueueHistory],
    statistics: Iterable[Statistic],
) -> dict[str, int]:
    """Return how many jobs of each queue should run at a time, by its name."""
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
    # There may be any number behind those that are counted.
    is_counted = queue.pending < COUNT_AT_MOST
    time_left = max(is_counted * (_PLANNED * target - age), _LEAST * target)
    steady = per_second * seconds * _HEADROOM
    backlog = queue.pending * seconds / time_left
    # What runs must not be interrupted for want of a worker.
    return max(ceil(steady + backlog), queue.running)


def _mean_run_times(statistics: Iterable[Statistic]) -> dict[str, float]:
    """Return the seconds that an attempt takes in each queue."""
    counts: Counter[str] = Counter()
    microseconds: Counter[str] = Counter()
    for one in statistics:
        if one.kind in Outcome:
            counts[one.queue_name] += one.count
            microseconds[one.queue_name] += one.microseconds
    return {queue: microseconds[queue] / count / 1_000_000 for queue, count in counts.items()}
