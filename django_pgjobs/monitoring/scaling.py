"""Autoscaling: how many worker slots each queue needs.

Little's law gives the steady load: the arrival rate times the mean run time. Slots for the backlog
are added on top, so that its oldest job starts well within the queue's target. As the backlog
drains, the jobs left and the time left shrink together, so the answer stays stable.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from math import ceil
from typing import Final

from ..conf import get_connection, get_settings
from ..definitions.pools import COMMANDS, POOLS, THREADS, choose_pool
from ..definitions.registry import registry
from ..exceptions import OperationError
from ..operations.all_shards import on_all_shards
from ..states import Outcome
from ..store.connections.outages import close_if_broken
from ..store.execute import Executor
from ..store.monitoring.queues import Demand, QueueState, read_demand
from ..store.monitoring.statistics import QueueHistory, Statistic, read_history, read_statistics
from .status.health import read_queue_states
from .status.problems import COUNT_AT_MOST

#: Jobs arrive unevenly, so ask for more slots than the average load needs.
_HEADROOM: Final = 1.25

#: Plan to clear a backlog within this fraction of the target, because workers take time to start.
_PLANNED_FRACTION: Final = 0.5

#: However late the jobs are, allow at least this fraction of the target to clear them.
_MIN_FRACTION: Final = 0.1

#: The assumed run time, in seconds, in a queue that has no finished attempts yet.
_ASSUMED_RUN_TIME: Final = 1.0

_POOLS: Final = (*POOLS, COMMANDS)


@on_all_shards
def read_wanted_slots(*queues: str, pools: str | Collection[str] = ()) -> int:
    """Return how many worker slots the given queues need, for an autoscaler.

    Args:
        queues: the queues that the scaled workers serve. Defaults to all queues.
        pools: count only the jobs for these pools: ``"threads"``, ``"async"``, ``"processes"``,
            or ``"commands"`` for scheduled commands in fresh processes. Defaults to all jobs.

    Raises:
        DatabaseError: the database does not respond.
        OperationError: a pool is unknown.
    """
    chosen_pools = {pools} if isinstance(pools, str) else set(pools)
    if not chosen_pools.issubset(_POOLS):
        raise OperationError(f"pools must be among {', '.join(_POOLS)}, not {pools!r}.")
    connection = get_connection()
    close_if_broken(connection)
    states = read_queue_states(connection, unresponsive_after=get_settings().unresponsive_after)
    states = [state for state in states if not queues or state.queue_name in queues]
    histories = read_history(connection)
    statistics = read_statistics(connection)
    if not chosen_pools:
        return sum(wanted_slots(states, histories, statistics).values())
    slots_by_pool = read_slots_by_pool(connection, states, histories, statistics)
    return sum(slots for (_, pool), slots in slots_by_pool.items() if pool in chosen_pools)


def wanted_slots(
    queues: Iterable[QueueState],
    histories: Iterable[QueueHistory],
    statistics: Iterable[Statistic],
) -> dict[str, int]:
    """Return how many worker slots each queue needs, by queue name."""
    arrivals = _arrivals_per_second(histories)
    seconds = _mean_run_times(statistics)
    return {
        queue.queue_name: _estimate_slots(
            queue,
            per_second=arrivals.get(queue.queue_name, 0.0),
            seconds=seconds.get(queue.queue_name, _ASSUMED_RUN_TIME),
            is_backlog_known=queue.pending < COUNT_AT_MOST,
        )
        for queue in queues
    }


def read_slots_by_pool(
    connection: Executor,
    queues: Sequence[QueueState],
    histories: Sequence[QueueHistory],
    statistics: Sequence[Statistic],
) -> dict[tuple[str, str], int]:
    """Return how many worker slots are needed, by queue name and pool.

    Arrivals are only recorded by queue, so each pool gets its share of the past attempts.
    """
    pool_by_job = {name: choose_pool(job) for job in registry for name in job.names}
    backlogged = [queue.queue_name for queue in queues if queue.pending]
    demand = defaultdict[tuple[str, str], list[Demand]](list)
    for jobs in read_demand(connection, backlogged, most=COUNT_AT_MOST):
        demand[jobs.queue_name, pool_by_job.get(jobs.job_name, THREADS)].append(jobs)
    arrivals = _arrivals_per_second(histories)
    all_attempts = _count_attempts(statistics)
    slots = {}
    for pool in sorted({THREADS, *pool_by_job.values()}):
        pool_statistics = [
            row for row in statistics if pool_by_job.get(row.job_name, THREADS) == pool
        ]
        attempts = _count_attempts(pool_statistics)
        seconds = _mean_run_times(pool_statistics)
        for queue in queues:
            name = queue.queue_name
            share = attempts[name] / max(1, all_attempts[name])
            slots[name, pool] = _estimate_slots(
                _narrow_to_demand(queue, demand[name, pool]),
                per_second=share * arrivals.get(name, 0.0),
                seconds=seconds.get(name, _ASSUMED_RUN_TIME),
                is_backlog_known=queue.pending < COUNT_AT_MOST,
            )
    return slots


def _narrow_to_demand(queue: QueueState, demand: Sequence[Demand]) -> QueueState:
    """Return the state that a queue would have with only these jobs."""
    ages = [jobs.oldest_pending_age for jobs in demand if jobs.oldest_pending_age]
    return replace(
        queue,
        pending=sum(jobs.pending for jobs in demand),
        running=sum(jobs.running for jobs in demand),
        oldest_pending_age=max(ages, default=None),
    )


def _estimate_slots(
    queue: QueueState, *, per_second: float, seconds: float, is_backlog_known: bool
) -> int:
    """Return the slots for a queue's steady load plus its backlog.

    ``per_second`` is the arrival rate, and ``seconds`` is the mean run time. The backlog isn't
    known if the queue has more pending jobs than were counted.
    """
    if queue.is_paused:
        return queue.running
    target = queue.target.total_seconds()
    age = queue.oldest_pending_age.total_seconds() if queue.oldest_pending_age else 0.0
    # If the count hit its bound, the real backlog could be any size, so allow the least time.
    planned = _PLANNED_FRACTION * target - age if is_backlog_known else 0.0
    time_left = max(planned, _MIN_FRACTION * target)
    steady_slots = per_second * seconds * _HEADROOM
    backlog_slots = queue.pending * seconds / time_left
    # Never scale below the running jobs, which would be interrupted.
    return max(ceil(steady_slots + backlog_slots), queue.running)


def _arrivals_per_second(histories: Iterable[QueueHistory]) -> dict[str, float]:
    return {history.queue_name: (history.arrived_per_minute or 0.0) / 60 for history in histories}


def _count_attempts(statistics: Iterable[Statistic]) -> Counter[str]:
    counts: Counter[str] = Counter()
    for row in statistics:
        if row.kind in Outcome:
            counts[row.queue_name] += row.count
    return counts


def _mean_run_times(statistics: Iterable[Statistic]) -> dict[str, float]:
    """Return the mean run time of an attempt in each queue, in seconds."""
    attempts = [row for row in statistics if row.kind in Outcome]
    counts = _count_attempts(attempts)
    microseconds: Counter[str] = Counter()
    for row in attempts:
        microseconds[row.queue_name] += row.microseconds
    return {queue: microseconds[queue] / count / 1_000_000 for queue, count in counts.items()}
