"""Capacity and prefetch: how many jobs a worker claims for each pool, and from each queue.

A pool *prefetches* about ``PREFETCH_SECONDS`` of work: many jobs if they are fast, and none if
they are slow. Its *target* is the resulting number of jobs to have in flight, including the
running ones. For example, 10 threads whose jobs take 10 ms have a target of 85: 10 jobs that run,
and 75 that are done within the next 75 ms. The module counts what is available in three ways:

- *room*: how many more jobs to claim, including those to prefetch;
- *free* slots: how many more jobs could start right away;
- *unused* slots: those that have stayed free for seconds. Only these are reported to operators.
"""

from __future__ import annotations

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from time import monotonic
from typing import Final

from ..definitions.pools import COMMANDS, THREADS
from ..store.claim.claiming import ClaimedJob

#: The pool of the spare threads. They run jobs that would otherwise wait behind a full thread
#: pool, and get them only from claims by name. See claim/by_name.py.
SPARE: Final = "spare"

#: Seconds of work to prefetch beyond the running jobs. Enough to cover the time a claim takes, but
#: too little to hold back jobs that another worker could run.
PREFETCH_SECONDS: Final = 0.075

#: If claims are slow, prefetching covers this many of them instead. A freed slot waits for up to
#: four commits: the write in progress and its own, and likewise two claims. And a claim is due
#: only when half of the prefetched jobs are used up.
_PREFETCH_COMMITS: Final = 8

#: The time of a claim of up to this many jobs is mostly its round trip and its commit.
_SMALL_CLAIM: Final = 50

#: Seconds that prefetched jobs may wait behind slow handlers before they are requeued for another
#: worker. Much longer than PREFETCH_SECONDS, because on a busy machine any job can be slow.
MAX_PREFETCH_WAIT: Final = 1.0

#: Seconds after which a pool that gets and finishes no job is idle. See claim/picker.py.
IDLE_AFTER: Final = 0.25

#: Seconds for which a slot must be free to count as unused. On a busy CPU, most of a saturated
#: pool's slots can be between two jobs at once.
UNUSED_AFTER: Final = 3.0

#: Weight of the newest run in the moving average.
_NEWEST_RUN_WEIGHT: Final = 0.05

#: Prefetching never raises the number of jobs in flight above this.
MAX_IN_FLIGHT: Final = 2_000

#: The maximum bytes of arguments that a pool prefetches, estimated from its recent claims.
_PREFETCH_BYTES: Final = 16 * 2**20

#: The maximum number of job names whose run times a worker remembers.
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
            self.seconds += _NEWEST_RUN_WEIGHT * (seconds - self.seconds)

    def note_at_least(self, seconds: float) -> None:
        """Raise the average to ``seconds``: unfinished runs have already taken that long."""
        self.seconds = max(self.seconds or 0.0, seconds)


def prefetch_target(
    concurrency: int, seconds: float | None, horizon: float = PREFETCH_SECONDS
) -> int:
    """Return how many jobs to have in flight, including running ones, at this average run time.

    Nothing is prefetched while the run time is unknown, or if it is so long that prefetched jobs
    would only be requeued.
    """
    if seconds is None or seconds >= MAX_PREFETCH_WAIT:
        return concurrency
    ahead = concurrency * horizon / max(seconds, 1e-6)
    return int(min(concurrency + ahead, max(MAX_IN_FLIGHT, concurrency)))


class RunTimesByName:
    """What a worker has learned about each job name from its runs."""

    def __init__(self) -> None:
        self._run_times = defaultdict[str, RunTime](RunTime)
        #: Each name's ``next_turn_at``.
        self._turns: dict[str, float] = {}

    def average_seconds(self, name: str, unknown: float = MAX_PREFETCH_WAIT) -> float:
        """Return a name's average run time. By default, a name that hasn't run counts as slow."""
        run_time = self._run_times.get(name)
        if run_time is None or run_time.seconds is None:
            return unknown
        return run_time.seconds

    def next_turn_at(self, name: str) -> float:
        """Return a tiebreaker for job names that hold equally many slots: the lowest goes first.

        It is the end of the name's last run plus that run's duration, so slow names wait longer.
        """
        return self._turns.get(name, 0.0)

    def note(self, runs: Iterable[tuple[str, float | None]]) -> None:
        """Record the name and run time of each ended job. The time is None if it never started."""
        if len(self._turns) > _MAX_NAMES:
            self._run_times.clear()
            self._turns.clear()
        now = monotonic()
        for name, seconds in runs:
            if seconds is not None:
                self._run_times[name].note(seconds)
                self._turns[name] = now + seconds


@dataclass(slots=True)
class PoolLoad:
    """The load of one pool with ``size`` slots.

    Attributes:
        run_time: The average run time of all of its jobs.
        times: The average run time of each job name. All pools of a worker share this.
        in_flight: How many of its jobs have no recorded outcome. ``names`` counts them by name.
        work: The expected total run time of those jobs, in seconds. See ``expected_work``.
        taken: How many slots those jobs would keep busy: one for each ``jobs_per_slot`` of them.
        last_progress_at: When a job last started without waiting, or finished.
        horizon: How many seconds of work to prefetch.
        payload_bytes: The expected size of the arguments of one handler call.
        claimed_at: When an ordinary claim last found a job for it, even one that couldn't start.
        shrunk_for: The worker's memory in bytes, if that has made the pool smaller, or else 0.
    """

    size: int
    run_time: RunTime = field(default_factory=RunTime)
    times: RunTimesByName = field(default_factory=RunTimesByName)
    in_flight: int = 0
    names: Counter[str] = field(default_factory=Counter)
    work: float = 0.0
    taken: float = 0.0
    last_progress_at: float = 0.0
    prefetches: bool = True
    horizon: float = PREFETCH_SECONDS
    payload_bytes: int = 1
    claimed_at: float = 0.0
    shrunk_for: int = 0
    #: The peak number of slots in use, for each recent second in which jobs have ended.
    _peaks: dict[int, int] = field(default_factory=dict)

    def note_claim(self) -> None:
        """Note that an ordinary claim has found jobs for this pool."""
        self.claimed_at = monotonic()

    def note_payloads(self, average: int) -> None:
        """Note a claim's average payload size. The estimate rises at once, but falls slowly."""
        self.payload_bytes = max(1, average, self.payload_bytes * 3 // 4)

    def add(self, names: Collection[str]) -> None:
        """Count newly claimed jobs, given the name of each."""
        if self.in_flight < self.size:
            self.last_progress_at = monotonic()
        self.names.update(names)
        self._recount()

    def remove(self, runs: Collection[tuple[str, float | None]]) -> None:
        """Free the slots of ended jobs, given the name and run time of each."""
        self._note_peak()
        self.times.note(runs)
        self.names -= Counter([name for name, _ in runs])
        self.last_progress_at = monotonic()
        self._recount()

    def expected_work(self, name: str) -> float:
        """Return a job's run time, capped because even the longest takes only one slot."""
        return min(self.times.average_seconds(name), MAX_PREFETCH_WAIT)

    def jobs_per_slot(self, name: str) -> float:
        """Return how many jobs of a name keep one slot busy: a slow one, or many fast ones."""
        return self._target(self.times.average_seconds(name)) / self.size if self.size else 1.0

    def count_slots_held(self, name: str) -> float:
        """Return how many slots the jobs of a name keep busy."""
        return self.names[name] / self.jobs_per_slot(name)

    @property
    def free(self) -> int:
        """How many more jobs could start right away."""
        return max(0, self.size - self.in_flight)

    @property
    def unused(self) -> int:
        """How many slots have been free for ``UNUSED_AFTER``, and so aren't between two jobs."""
        free = self.free
        peak = max(self._recent_peaks().values(), default=0)
        return max(0, min(free, self.size - peak))

    @property
    def is_idle(self) -> bool:
        """True if the pool has a free slot, and no job has come or gone for a while."""
        return (
            self.free > 0
            and monotonic() - max(self.last_progress_at, self.claimed_at) > IDLE_AFTER
        )

    @property
    def is_stalled(self) -> bool:
        """True if the pool is full, and no job has started or ended within its horizon."""
        return not self.free and monotonic() - self.last_progress_at > self.horizon

    @property
    def may_prefetch(self) -> bool:
        """True if another job would soon get a slot."""
        return self.taken < self.size and not self.is_stalled

    @property
    def room(self) -> int:
        """How many more jobs to claim, in order to reach the pool's target.

        It is zero until half of the prefetched jobs are used up, so that claims come in batches.
        """
        if not self.may_prefetch:
            return self.free
        target = self._target(self.run_time.seconds)
        return target - self.in_flight if self.in_flight < self._refill_below(target) else 0

    @property
    def outcomes_to_hold(self) -> int:
        """How many outcomes the finisher may hold back without delaying a claim or a start.

        Outcomes wait briefly so that more are written together, and their jobs count as in flight
        meanwhile. This is how many jobs must end before the next claim is due or, if it already
        is, before a slot would be left without a job.
        """
        target = self._target(self.run_time.seconds)
        refill_below = self._refill_below(target)
        is_claim_due = self.in_flight < refill_below
        return max(0, self.in_flight - (self.size if is_claim_due else refill_below))

    @property
    def has_prefetched(self) -> bool:
        """True if some jobs in flight are waiting for a slot."""
        return self.in_flight > self.size

    def _note_peak(self) -> None:
        """Record how many slots are in use now, if that is the most in this second."""
        # A new dict, because the heartbeat reads it without a lock.
        peaks = self._recent_peaks()
        second = int(monotonic())
        peaks[second] = max(peaks.get(second, 0), self.size - self.free)
        self._peaks = peaks

    def _recent_peaks(self) -> dict[int, int]:
        since = monotonic() - UNUSED_AFTER
        return {second: peak for second, peak in self._peaks.items() if second > since}

    def _target(self, seconds: float | None) -> int:
        """Return how many jobs of this run time to have in flight, within the memory limit."""
        max_in_flight = self.size
        if self.prefetches:
            max_in_flight += _PREFETCH_BYTES // self.payload_bytes
        return min(prefetch_target(self.size, seconds, self.horizon), max_in_flight)

    def _refill_below(self, target: int) -> int:
        """Return the number of jobs in flight below which the next claim is due."""
        half_of_prefetch = max(0, (target - self.size) // 2)
        return max(1, target - half_of_prefetch)

    def _recount(self) -> None:
        self.in_flight = self.names.total()
        self.work = sum(jobs * self.expected_work(name) for name, jobs in self.names.items())
        self.taken = sum(map(self.count_slots_held, self.names))


def find_slow_surplus(
    jobs: list[ClaimedJob], loads: Mapping[str, PoolLoad], names_to_keep: set[str]
) -> list[ClaimedJob]:
    """Return the jobs to requeue: the first slow one that would wait too long, and all after it.

    A claim that was sized for fast jobs can take too many slow ones. The worker always keeps the
    first job, so that every claim makes progress.

    Args:
        loads: The load of the pool that runs each job name.
        names_to_keep: The names of jobs that the worker must keep, with all jobs ahead of them.
    """
    work = {name: load.expected_work(name) for name, load in loads.items()}
    if all(seconds < PREFETCH_SECONDS for seconds in work.values()):
        return []
    last_kept = max(
        (index for index, job in enumerate(jobs) if job.job_name in names_to_keep), default=0
    )
    # The seconds of work that the earlier jobs add to each pool, by the id() of its load.
    added_work = defaultdict[int, float](float)
    for index, job in enumerate(jobs):
        load = loads[job.job_name]
        seconds = work[job.job_name]
        is_full = load.work + added_work[id(load)] >= load.size * MAX_PREFETCH_WAIT
        if index > last_kept and seconds >= PREFETCH_SECONDS and is_full:
            return jobs[index:]
        added_work[id(load)] += seconds
    return []


class Capacity:
    """The loads of all pools, and the pools that run the jobs of each queue.

    An ordinary claim cannot choose among the jobs of its queue. So a queue has room only if
    every pool that runs its jobs does. Otherwise jobs that another worker could run would wait
    here. While the worker is drained or about to restart (``is_draining``), no queue has room.

    The exception is an ``occasional`` pool, which only scheduled commands use. It limits a claim
    only when it is full, or a nightly command would limit every claim from its queue to the number
    of processes. ``room`` treats the ``idle_pools``, which the claimer sets, in the same way.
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
        self.idle_pools: Collection[str] = ()
        self.is_draining = False
        times = RunTimesByName()
        self.loads = {
            name: PoolLoad(size, times=times, prefetches=prefetches)
            for name, size in sizes.items()
        }
        self._pools_by_queue = defaultdict[str, set[str]](set)
        self._queues_by_pool = {pool: set[str]() for pool in self.loads}
        self.declare(pools_of_queues)

    def declare(self, pools_of_queues: Iterable[tuple[str, str]]) -> None:
        """Note where declared jobs run, given as pairs of a queue and a pool."""
        for queue, pool in pools_of_queues:
            if pool in self.loads:
                self._pools_by_queue[queue].add(pool)
                self._queues_by_pool[pool].add(queue)
        self._declared_queues = frozenset(self._pools_by_queue)
        declared_pools = set[str]().union(*self._pools_by_queue.values())
        #: The pools that declared jobs use, or the ordinary pools if there are none. Only these
        #: limit claims, so that an unused pool doesn't hold back the others.
        self.used_pools = declared_pools or set(self.loads) - {SPARE, COMMANDS}

    @property
    def has_prefetched(self) -> bool:
        """True if some jobs in flight are waiting for a slot."""
        return any(load.has_prefetched for load in self.loads.values())

    @property
    def running(self) -> int:
        """How many slots are in use, in all pools."""
        return sum(load.size - load.free for load in self.loads.values())

    def note_claim_time(self, seconds: float, *, jobs: int) -> None:
        """Prefetch more after several slow, small claims in a row, and less after a fast one."""
        growth = 1.25 if jobs <= _SMALL_CLAIM else 1.0
        for load in self.loads.values():
            needed = min(_PREFETCH_COMMITS * seconds, load.horizon * growth, MAX_PREFETCH_WAIT / 4)
            load.horizon = max(PREFETCH_SECONDS, needed)

    def room(self, queue: str) -> int:
        """Return how many jobs to claim from ``queue``."""
        if self.is_draining:
            return 0
        loads = self._loads_for_queue(queue, self.idle_pools)
        return min((load.room for load in loads), default=0)

    def room_in(self, pool: str) -> int:
        """Return how many jobs to claim by name for ``pool``."""
        return 0 if self.is_draining else self.loads[pool].room

    def find_express_pool(self, pool: str) -> str | None:
        """Return where one more job of a full ``pool`` could start soon, if anywhere.

        That is in a spare thread, or else in the pool itself, ahead of its prefetched jobs.
        """
        if self.is_draining or self.loads[pool].free:
            return None
        if pool == THREADS and SPARE in self.loads and self.loads[SPARE].free:
            return SPARE
        return pool if self.loads[pool].may_prefetch else None

    def free(self, queue: str) -> int:
        """Return how many jobs of ``queue`` could start right away."""
        if self.is_draining:
            return 0
        return min((load.free for load in self._loads_for_queue(queue)), default=0)

    def with_room(self, queues: frozenset[str]) -> frozenset[str]:
        """Return the ``queues`` that have ``room``."""
        return self._filter_queues_by_pools(queues, lambda load: load.room > 0)

    def with_free_slots(self, queues: frozenset[str]) -> frozenset[str]:
        """Return the ``queues`` that have ``free`` slots."""
        return self._filter_queues_by_pools(queues, lambda load: load.free > 0)

    def slots(self, queue: str) -> dict[str, int]:
        """Count a queue's slots, as ``all`` and ``free``.

        The result also has ``shrunk_for`` if one of the queue's pools was reduced to fit memory.
        """
        loads = list(self._loads_for_queue(queue))
        unused = [load.unused for load in loads]
        free = 0 if self.is_draining else min(unused, default=0)
        # Report the slots in use plus those that the queue's next jobs could get.
        in_use = sum(load.size for load in loads) - sum(unused)
        slots = {"all": in_use + free, "free": free}
        if shrunk_for := max((load.shrunk_for for load in loads), default=0):
            slots["shrunk_for"] = shrunk_for
        return slots

    def list_busy_pools(self) -> frozenset[str]:
        """Return the pools in which at least half of the slots are in use."""
        loads = {pool: self.loads[pool] for pool in self.used_pools}
        return frozenset(pool for pool, load in loads.items() if 2 * load.unused <= load.size)

    def _filter_queues_by_pools(
        self, queues: frozenset[str], can_take_jobs: Callable[[PoolLoad], bool]
    ) -> frozenset[str]:
        """Return the ``queues`` for which ``can_take_jobs`` is true of all of their pools."""
        # Pool by pool, because there can be thousands of queues and this runs as jobs finish.
        if self.is_draining:
            return frozenset()
        for pool, load in self.loads.items():
            if pool in self.used_pools and not can_take_jobs(load):
                # This also drops the undeclared queues, which need every pool.
                queues = (queues & self._declared_queues) - self._queues_by_pool[pool]
        return queues

    def _loads_for_queue(self, queue: str, idle: Collection[str] = ()) -> Iterator[PoolLoad]:
        """Return the loads of the pools that limit a claim from ``queue``.

        Occasional and ``idle`` pools are left out while they have a free slot, unless that would
        leave no pool.
        """
        # An undeclared queue can hold jobs for any pool.
        pools = self._pools_by_queue.get(queue) or self.used_pools
        for optional in (self._occasional, idle):
            ignored = {pool for pool in optional if pool in pools and self.loads[pool].free}
            if others := pools - ignored:
                pools = others
        return (self.loads[pool] for pool in pools)


class ShardRoundRobin:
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
        #: The waiting shards in order, each with its ``has_room`` and when it last asked.
        self._waiting: dict[str, tuple[Callable[[], bool], float]] = {}
        self._shard_with_turn: str | None = None

    def take(self, shard: str, has_room: Callable[[], bool]) -> bool:
        """Join the line. Return True if it is this shard's turn and there is room for its jobs."""
        with self.changed:
            now = self._clock()
            self._waiting[shard] = (has_room, now)
            # Ignore the shards whose claimers have stopped asking, even the one that has the turn.
            responsive = {
                alias: room_check
                for alias, (room_check, asked_at) in self._waiting.items()
                if now - asked_at < TURN_TIMEOUT
            }
            if self._shard_with_turn in responsive:
                return self._shard_with_turn == shard
            # The turn goes to the first shard in line that has room. Those in ``last`` come last.
            ready = (alias for alias, room_check in responsive.items() if room_check())
            next_shard = min(ready, key=lambda alias: alias in self._last, default=None)
            is_next = next_shard == shard
            self._shard_with_turn = shard if is_next else None
            return is_next

    def end(self, shard: str, *, wants_more: bool) -> None:
        """End the shard's turn, if it has one, and move it to the back of the line or drop it."""
        with self.changed:
            entry = self._waiting.pop(shard, None)
            if self._shard_with_turn == shard:
                self._shard_with_turn = None
            if self._waiting:
                self.changed.notify_all()
            if entry and wants_more:
                self._waiting[shard] = entry
