"""Claim context: the state that the parts of a claimer share."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from random import Random

from ...conf import PgJobsSettings
from ...store.connections.sessions import Session
from ...store.execute import WorkerId
from ..attempts import Attempt, AttemptsInFlight
from ..capacity import Capacity, ShardRoundRobin
from ..options import WorkerOptions
from .queue_order import QueueOrder


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimContext:
    """What every part of a claimer can use. Only the claimer's thread may use ``session``."""

    session: Session
    worker_id: WorkerId
    settings: PgJobsSettings
    options: WorkerOptions
    order: QueueOrder
    in_flight: AttemptsInFlight
    #: Returns the attempts in flight on all shards.
    all_attempts: Callable[[], Iterable[Attempt]]
    pool_of: Callable[[str], str]
    capacity: Capacity
    round_robin: ShardRoundRobin
    stopping: threading.Event
    random: Random

    def stretch_for_latency(self, seconds: float, *, trips: int = 25) -> float:
        """Lengthen an interval to ``trips`` round trips, but not beyond the poll interval.

        Otherwise the claimer of a distant server would spend its time on periodic checks.
        """
        longest = self.settings.poll_interval.total_seconds()
        return max(seconds, min(trips * self.session.round_trip, longest))
