"""Capacity and prefetch: how many jobs a worker claims for each pool, and from each queue."""

from __future__ import annotations

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from time import monotonic
from typing import Final

from ..definitions.pools import THREADS

#: A pool of one thread, which only the bypass claims for. See claim/bypass.py.
SPARE: Final = "spare"

#: Seconds of work to prefetch beyond the running jobs. Enough to cover the time a claim takes, but
#: too little to hold back jobs that another worker could run.
PREFETCH_SECONDS: Final = 0.075

#: Seconds that prefetched jobs may wait behind slow handlers before they are requeued for another
#: worker. Much longer than PREFETCH_SECONDS, because on a busy machine any job can be slow.
MAX_PREFETCH_WAIT: Final = 1.0

#: Weight of the newest run in the moving average.
_NEWEST: Final = 0.05

#: Prefetching never raises the number of jobs in flight above this.
MAX_IN_FLIGHT: Final = 2_000

#: The bytes of arguments that a pool prefetches, if the next jobs are like the last ones.
_PREFETCH_BYTES: Final = 16 * 2**20

#: The most job names whose run times a pool remembers.
_MAX_NAMES: Final = 10_000

#: Seconds before an unresponsive claimer loses its turn, because its server may be down. Longer
#: than the interval at which a waiting claimer asks for its turn.
TURN_TIMEOUT: Final = 0.75


class RunTime:
    """Moving average of handler run times. Not locked, because a lost update does no harm."""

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


def prefetch_target(concurrency: int, seconds: float | None) -> int:
    """Return how many jobs to have in flight, including running ones, at this average run time.

    Nothing is prefetched while the run time is unknown, or if it is so long that prefetched jobs
    would only be requeued.
    """
    if seconds is None or seconds >= MAX_PREFETCH_WAIT:
        return concurrency
    ahead = concurrency * PREFETCH_SECONDS / max(seconds, 1e-6)
    return int(min(concurrency + ahead, max(MAX_IN_FLIGHT, concurrency)))


class Forecast:
    """The ``seconds`` of work that a pool has in flight, from the run times of each job name."""

    def __init__(self) -> None:
        self.seconds = 0.0
        self._in_flight = Counter[str]()
        self._run_times = defaultdict[str, RunTime](RunTime)

    def seconds_of(self, name: str) -> float:
        """Return the work in one job. It is slow until a run of its name shows otherwise.

        The result is capped, because even the longest job takes only one slot.
        """
        known = self._run_times.get(name)
        seconds = known.seconds if known else None
        return MAX_PREFETCH_WAIT if seconds is None else min(seconds, MAX_PREFETCH_WAIT)

    def add(self, names: Iterable[str]) -> None:
        """Count newly claimed jobs."""
        self._in_flight.update(names)
        self._update()

    def remove(self, runs: Collection[tuple[str, float | None]]) -> None:
        """Take the name and run time of each ended job. One that never started has no time."""
        if len(self._run_times) > _MAX_NAMES:
            self._run_times.clear()
        for name, seconds in runs:
            if seconds is not None:
                self._run_times[name].note(seconds)
        self._in_flight -= Counter([name for name, _ in runs])
        self._update()

    def _update(self) -> None:
        self.seconds = sum(jobs * self.seconds_of(name) for name, jobs in self._in_flight.items())


@dataclass(slots=True)
class Load:
    """The load of one pool with ``size`` slots.

    ``in_flight`` counts its jobs whose outcome is not recorded yet. ``moved_at`` is when a job
    last started without waiting, or finished. ``payload_bytes`` is the expected size of the
    arguments of one handler call.
    """

    size: int
    run_time: RunTime = field(default_factory=RunTime)
    in_flight: int = 0
    moved_at: float = 0.0
    prefetches: bool = True
    payload_bytes: int = 1
    forecast: Forecast = field(default_factory=Forecast)

    def note_payloads(self, average: int) -> None:
        """Note the payload size of a claim. One claim of small jobs doesn't undo a large one."""
        self.payload_bytes = max(1, average, self.payload_bytes * 3 // 4)

    def add(self, jobs: int) -> None:
        """Count newly claimed jobs."""
        if self.in_flight < self.size:
            self.moved_at = monotonic()
        self.in_flight += jobs

    def remove(self, jobs: int) -> None:
        """Free the slots of finished jobs, even if their outcome is waiting for a lock."""
        self.in_flight -= jobs
        self.moved_at = monotonic()

    def is_booked(self, added: float = 0.0) -> bool:
        """Return whether the next job would wait too long, after ``added`` seconds more work."""
        return self.forecast.seconds + added >= self.size * MAX_PREFETCH_WAIT

    @property
    def free(self) -> int:
        """How many more jobs could start right away."""
        return max(0, self.size - self.in_flight)

    @property
    def room(self) -> int:
        """How many more jobs to claim. Zero until half of the prefetched jobs are used up.

        That way fast jobs are claimed in batches. If a full pool makes no progress for longer than
        all its prefetched jobs should take, the average is wrong, and prefetching stops.
        """
        if not self.prefetches:
            return self.free
        if self.in_flight >= self.size and monotonic() - self.moved_at > PREFETCH_SECONDS:
            return 0
        if self.is_booked():
            return self.free
        wanted = prefetch_target(self.size, self.run_time.seconds)
        wanted = min(wanted, self.size + _PREFETCH_BYTES // self.payload_bytes)
        refill_below = max(1, wanted - max(0, (wanted - self.size) // 2))
        return wanted - self.in_flight if self.in_flight < refill_below else 0

    @property
    def has_prefetched(self) -> bool:
        """True if some jobs in flight are waiting for a slot."""
        return self.in_flight > self.size


class Capacity:
    """The loads of all pools, and the pools that run the jobs of each queue.

    An ordinary claim cannot choose among the jobs of its queue. So a queue has room only if
    every pool that runs its jobs does. Otherwise jobs that another worker could run would wait
    here. While the worker is drained or about to restart (``is_draining``), no queue has room.

    An ``occasional`` pool counts only when it is full, or a nightly command would limit every
    claim from its queue to the number of processes.
    """

    def __init__(
        self,
        sizes: Mapping[str, int],
        pools_of_queues: Iterable[tuple[str, str]],
        *,
        prefetches: bool = True,
        occasional: Collection[str] = (),
    ) -> None:
        self._occasional = occasional
        self.is_draining = False
        self.loads = {name: Load(size, prefetches=prefetches) for name, size in sizes.items()}
        self._pools = defaultdict[str, set[str]](set)
        self._queues = {pool: set[str]() for pool in self.loads}
        self.declare(pools_of_queues)

    def declare(self, pools_of_queues: Iterable[tuple[str, str]]) -> None:
        """Note the pools that run the jobs of these queues."""
        for queue, pool in pools_of_queues:
            if pool in self.loads:
                self._pools[queue].add(pool)
                self._queues[pool].add(queue)
        self._known = frozenset(self._pools)
        # A pool that no declared job uses must not hold back the others.
        self.used = set().union(*self._pools.values()) or set(self.loads) - {SPARE}

    @property
    def has_prefetched(self) -> bool:
        """True if some jobs in flight are waiting for a slot."""
        return any(load.has_prefetched for load in self.loads.values())

    def room(self, queue: str) -> int:
        """Return how many jobs to claim from ``queue``."""
        if self.is_draining:
            return 0
        return min((load.room for load in self._loads_of(queue)), default=0)

    def room_in(self, pool: str) -> int:
        """Return how many jobs to claim by name for ``pool``."""
        if self.is_draining or pool not in self.loads:
            return 0
        if pool == SPARE:
            return 0 if self.loads[THREADS].free else self.loads[SPARE].free
        return self.loads[pool].room

    def free(self, queue: str) -> int:
        """Return how many jobs of ``queue`` could start right away."""
        if self.is_draining:
            return 0
        return min((load.free for load in self._loads_of(queue)), default=0)

    def with_room(self, queues: frozenset[str]) -> frozenset[str]:
        """Return the ``queues`` that have ``room``."""
        return self._open_among(queues, lambda load: load.room > 0)

    def with_free_slots(self, queues: frozenset[str]) -> frozenset[str]:
        """Return the ``queues`` that have ``free`` slots."""
        return self._open_among(queues, lambda load: load.free > 0)

    def slots(self, queue: str) -> dict[str, int]:
        """Return how many slots a queue has in this worker: ``all`` and ``free``."""
        free = self.free(queue)
        taken = sum(load.size - load.free for load in self._loads_of(queue))
        return {"all": taken + free, "free": free}

    def _open_among(
        self, queues: frozenset[str], is_open: Callable[[Load], bool]
    ) -> frozenset[str]:
        # Pool by pool, because there can be thousands of queues and this runs as jobs finish.
        if self.is_draining:
            return frozenset()
        for pool, load in self.loads.items():
            if pool in self.used and not is_open(load):
                # This also drops the undeclared queues, which need every pool.
                queues = (queues & self._known) - self._queues[pool]
        return queues

    def _loads_of(self, queue: str) -> Iterator[Load]:
        # An undeclared queue can hold jobs for any pool.
        pools = self._pools.get(queue) or self.used
        ignored = {pool for pool in self._occasional if pool in pools and self.loads[pool].free}
        return (self.loads[pool] for pool in pools - ignored or pools)


class Turns:
    """Round robin and work stealing: which shard's claimer gets the room in the pools.

    Only one claimer claims at a time, so that two never claim for the same slot. A claimer stays
    in line until it finds its shard empty, and goes to the back after each claim. The shards in
    ``last`` are the ones to steal from: they get a turn only when no other shard is ready.

    ``changed`` is notified when a turn ends. It also guards the loads, so one wait serves both.
    """

    def __init__(self, last: Collection[str] = (), clock: Callable[[], float] = monotonic) -> None:
        self.changed = threading.Condition()
        self._last = last
        self._clock = clock
        self._line: dict[str, tuple[Callable[[], bool], float]] = {}
        self._claiming: str | None = None

    def take(self, shard: str, has_room: Callable[[], bool]) -> bool:
        """Join the line. Return True if it is this shard's turn and there is room for its jobs."""
        with self.changed:
            now = self._clock()
            self._line[shard] = (has_room, now)
            alive = {
                one: room for one, (room, at) in self._line.items() if now - at < TURN_TIMEOUT
            }
            if self._claiming in alive:
                return self._claiming == shard
            ready = (one for one, room in alive.items() if room())
            is_next = min(ready, key=lambda one: one in self._last, default=None) == shard
            self._claiming = shard if is_next else None
            return is_next

    def end(self, shard: str, *, wants_more: bool) -> None:
        """End the shard's turn, if it has one, and move it to the back of the line or drop it."""
        with self.changed:
            entry = self._line.pop(shard, None)
            if self._claiming == shard:
                self._claiming = None
            if self._line:
                self.changed.notify_all()
            if entry and wants_more:
                self._line[shard] = entry
