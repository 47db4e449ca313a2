"""Queue weights in slots: a queue that holds its share of a pool goes after the others.

If weights counted only jobs, a queue of long jobs would end up with nearly all slots, however low
its weight. The queues that are below their shares take turns as usual. See queue_order.py.

A queue's *share* is the part of a pool's slots that matches its weight, among the queues with a
backlog for that pool. A queue has a *backlog* if its last claim found jobs and may have left some.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from math import ceil

from ...store.claim.claiming import ClaimedJob
from ..attempts import Attempt, count_slots
from .context import ClaimContext


@dataclass
class QueueShares:
    """Divides each pool among the queues that have jobs for it. For the claimer's thread."""

    context: ClaimContext
    #: The name of each queue's latest job, which predicts the pool and the run time of its next.
    _latest_job_names: dict[str, str] = field(default_factory=dict)
    #: How many jobs would fill the share of each queue that competes with others for its pool.
    _jobs_to_fill_share: dict[str, int] = field(default_factory=dict)
    #: The queues that have a backlog, by pool.
    _queues_by_pool: dict[str, list[str]] = field(default_factory=dict)

    def before_claim(self) -> None:
        """Work out which queues hold their shares, and how much the others lack."""
        order = self.context.order
        order.at_fair_share.clear()
        self._jobs_to_fill_share.clear()
        if order.is_strict:
            return
        # A claim that finds a queue empty ends its backlog.
        backlogged = order.backlogged & order.served
        self._latest_job_names = {
            queue: name for queue, name in self._latest_job_names.items() if queue in backlogged
        }
        self._queues_by_pool = defaultdict(list)
        for queue, name in self._latest_job_names.items():
            self._queues_by_pool[self.context.pool_of(name)].append(queue)
        for pool, queues in self._queues_by_pool.items():
            if len(queues) > 1:
                self._divide(pool, queues)

    def after_claim(self, jobs: list[ClaimedJob]) -> None:
        """Note the jobs that a claim has taken from one queue."""
        self._latest_job_names[jobs[-1].queue_name] = jobs[-1].job_name

    def limit(self, queue: str, room: int) -> int:
        """Return how much of a pool's ``room`` one claim may fill from ``queue``."""
        if queue in self._latest_job_names:
            return min(room, self._jobs_to_fill_share.get(queue, room))
        # The queue's backlog is new, so its jobs may be long and may need any pool. Allow it only
        # the smallest share that it would have in any pool that other backlogs use.
        shares = [
            self._count_share(queue, pool, self._sum_weights([queue, *queues]))
            for pool, queues in self._queues_by_pool.items()
        ]
        return min([room, *shares])

    def _count_share(self, queue: str, pool: str, total_weight: int) -> int:
        size = self.context.capacity.loads[pool].size
        return max(1, round(size * self.context.order.weight_of(queue) / total_weight))

    def _sum_weights(self, queues: list[str]) -> int:
        return sum(map(self.context.order.weight_of, queues))

    def _divide(self, pool: str, queues: list[str]) -> None:
        """Note which of a pool's queues hold their share, and how many jobs each may claim."""
        order = self.context.order
        load = self.context.capacity.loads[pool]
        attempts_by_queue = defaultdict[str, list[Attempt]](list)
        for attempt in self.context.all_attempts():
            if attempt.pool == pool:
                attempts_by_queue[attempt.job.queue_name].append(attempt)
        total_weight = self._sum_weights(queues)
        for queue in queues:
            slots = count_slots(attempts_by_queue[queue], load)
            lacking = self._count_share(queue, pool, total_weight) - slots
            if lacking <= 0:
                order.at_fair_share[queue] = (slots + 1) / order.weight_of(queue)
            jobs_per_slot = load.jobs_per_slot(self._latest_job_names[queue])
            self._jobs_to_fill_share[queue] = ceil(max(1, lacking) * jobs_per_slot)
