"""Prefetch: how many jobs a worker claims ahead, for each pool and so from each queue."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from time import monotonic
from typing import Final

#: Seconds of work to have in hand beyond what is running: enough to bridge a claim, too
#: little to hold back jobs that another worker could run.
AHEAD: Final = 0.075

#: Seconds that prefetched jobs may wait behind handlers that take longer than expected; then they
#: are released, for another worker to run. Long, compared with AHEAD: on a busy machine every job
#: takes longer now and then.
WAIT_AT_MOST: Final = 1.0

#: Weight of the newest run in the average.
_NEWEST: Final = 0.05

#: Most jobs in hand, whatever their speed.
MOST_IN_HAND: Final = 2_000

#: Seconds after which a claimer that does not move loses its turn: its server may be gone. Longer
#: than one that waits takes between two looks.
TURN_AT_MOST: Final = 0.75


class RunTime:
    """Moving average of the handlers' run times.

    Written without a lock: a lost update of an average does no harm.
    """

    def __init__(self) -> None:
        self.seconds: float | None = None

    def note(self, seconds: float) -> None:
        """Add one run to the average."""
        if self.seconds is None:
            self.seconds = seconds
        else:
            self.seconds += _NEWEST * (seconds - self.seconds)

    def note_at_least(self, seconds: float) -> None:
        """Raise the average to ``seconds``: unfinished runs have already taken that long."""
        self.seconds = max(self.seconds or 0.0, seconds)


def jobs_in_hand(concurrency: int, seconds: float | None) -> int:
    """Return how many jobs a worker should have in hand, running ones included.

    Args:
        concurrency: how many it runs at a time.
        seconds: average run time, or None while it is unknown. Nothing is claimed ahead then, nor
            of jobs so long that those behind them would be released again.
    """
    if seconds is None or seconds >= WAIT_AT_MOST:
        return concurrency
    ahead = concurrency * AHEAD / max(seconds, 1e-6)
    return int(min(concurrency + ahead, max(MOST_IN_HAND, concurrency)))


@dataclass(slots=True)
class Load:
    """The load of one pool: its size, its jobs in hand, and how long they take.

    Attributes:
        size: handlers that run at a time.
        run_time: how long they take.
        in_flight: jobs claimed for it whose outcome is not written yet.
        moved_at: when a job last began at once, or ended.
    """

    size: int
    run_time: RunTime = field(default_factory=RunTime)
    in_flight: int = 0
    moved_at: float = 0.0

    def add(self, jobs: int) -> None:
        """Count jobs that were claimed."""
        if self.in_flight < self.size:
            self.moved_at = monotonic()
        self.in_flight += jobs

    def remove(self, jobs: int) -> None:
        """Free the places of jobs that have ended, even if their outcome waits for a lock."""
        self.in_flight -= jobs
        self.moved_at = monotonic()

    @property
    def free(self) -> int:
        """How many more jobs could begin at once."""
        return max(0, self.size - self.in_flight)

    @property
    def room(self) -> int:
        """How many more jobs to claim: none until half of the prefetch is used up.

        So fast jobs are claimed many at a time. Where nothing has moved in a full pool for longer
        than all prefetched jobs should take, the average is wrong: nothing more is claimed ahead.
        """
        if self.in_flight >= self.size and monotonic() - self.moved_at > AHEAD:
            return 0
        wanted = jobs_in_hand(self.size, self.run_time.seconds)
        refill_below = max(1, wanted - max(0, (wanted - self.size) // 2))
        return wanted - self.in_flight if self.in_flight < refill_below else 0

    @property
    def is_ahead(self) -> bool:
        """True when some jobs in hand have to wait for others."""
        return self.in_flight > self.size


class Capacity:
    """The loads of all pools, and the pools that run the jobs of each queue.

    A claim takes from one queue and cannot choose among its jobs. So a queue has room only when
    every pool that runs its jobs has: else jobs that another worker could run would wait here.

    Args:
        sizes: handlers that run at a time, of each pool.
        pools_of_queues: pairs of a queue and a pool that runs jobs of it.

    Attributes:
        is_draining: an operator wants the worker to claim nothing more: no queue has room.
    """

    def __init__(
        self, sizes: Mapping[str, int], pools_of_queues: Iterable[tuple[str, str]]
    ) -> None:
        self.is_draining = False
        self.loads = {name: Load(size) for name, size in sizes.items()}
        self._pools = defaultdict[str, set[str]](set)
        for queue, pool in pools_of_queues:
            if pool in self.loads:
                self._pools[queue].add(pool)
        # A pool that no declared job uses must not hold up the others.
        self._declared = set().union(*self._pools.values()) or set(self.loads)

    @property
    def is_ahead(self) -> bool:
        """True when some jobs in hand have to wait for others."""
        return any(load.is_ahead for load in self.loads.values())

    def room(self, queue: str) -> int:
        """Return how many jobs to claim from ``queue``."""
        if self.is_draining:
            return 0
        return min((load.room for load in self._loads_of(queue)), default=0)

    def free(self, queue: str) -> int:
        """Return how many jobs of ``queue`` could begin at once."""
        if self.is_draining:
            return 0
        return min((load.free for load in self._loads_of(queue)), default=0)

    def slots(self, queue: str) -> dict[str, int]:
        """Return how many slots a queue has in this worker: ``all`` and ``free``."""
        free = self.free(queue)
        taken = sum(load.size - load.free for load in self._loads_of(queue))
        return {"all": taken + free, "free": free}

    def _loads_of(self, queue: str) -> Iterator[Load]:
        # A queue that no declaration names may hold jobs for any pool.
        return (self.loads[pool] for pool in self._pools.get(queue) or self._declared)


class Turns:
    """Round robin and work stealing: which shard's claimer gets the room in the pools.

    One claims at a time, so that no two claim for the same place. A claimer stands in line from
    when it asks until it finds its shard empty, and goes to the end after each claim.

    Args:
        last: shards that get a turn only while no other stands in line: those to steal from.
        clock: monotonic, in seconds.

    Attributes:
        changed: notified when a turn ends. The loads have the same, so that one wait serves both.
    """

    def __init__(self, last: Collection[str] = (), clock: Callable[[], float] = monotonic) -> None:
        self.changed = threading.Condition()
        self._last = last
        self._clock = clock
        self._line: dict[str, tuple[Callable[[], bool], float]] = {}
        self._claiming: str | None = None

    def take(self, shard: str, has_room: Callable[[], bool]) -> bool:
        """Stand in line; return True when there is room for a shard's jobs and it is its turn."""
        with self.changed:
            now = self._clock()
            self._line[shard] = (has_room, now)
            alive = {
                one: room for one, (room, at) in self._line.items() if now - at < TURN_AT_MOST
            }
            if self._claiming in alive:
                return self._claiming == shard
            ready = (one for one, room in alive.items() if room())
            is_next = min(ready, key=lambda one: one in self._last, default=None) == shard
            self._claiming = shard if is_next else None
            return is_next

    def end(self, shard: str, *, wants_more: bool) -> None:
        """End a shard's turn, if it has one; go to the end of the line, or leave it."""
        with self.changed:
            place = self._line.pop(shard, None)
            if self._claiming == shard:
                self._claiming = None
            if self._line:
                self.changed.notify_all()
            if place and wants_more:
                self._line[shard] = place
