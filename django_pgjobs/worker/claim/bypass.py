"""Bypass: a saturated worker claims by job name, so that one kind of job can't hold up the rest.

The ordinary claim takes the next_job of a queue, and only if all of the queue's pools have room.
While that leaves jobs waiting, the bypass lists the first job of each name, and claims for:

- a pool with room, from a queue that another, full pool has closed;
- with FAIR_NAMES, a name that has less than its share of a pool;
- with FAIR_NAMES, the spare thread, if all others are taken and a name has no job in flight.

See docs/internals/claiming.md.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from math import inf
from random import Random
from time import monotonic
from typing import Final, NamedTuple

from ...definitions.pools import THREADS
from ...store.bypass import NextJob, Pick, claim_jobs_by_name, list_next_jobs
from ...store.claim import ClaimedJob
from ..attempts import Attempt
from ..capacity import SPARE
from .chores import CHECK_EVERY_TRIPS, WorkFinder
from .context import ClaimContext

#: Seconds between the searches of a saturated worker, and before its first.
SEARCH_EVERY: Final = 0.05

#: A slow search is followed by a pause this many times as long, up to the poll interval.
_PAUSE_FACTOR: Final = 20

#: The most queues in one search, unless their order is strict, and the most tenants in each.
MAX_QUEUES: Final = 16
MAX_TENANTS: Final = 100

#: The most claims after one search. One comes back empty if others have locked or taken its jobs.
_MAX_TRIES: Final = 4


class _Plan(NamedTuple):
    pool: str
    queue: str
    picks: list[Pick]
    overtakes: bool = False


@dataclass(kw_only=True)
class Bypass:
    """Finds and claims the jobs that wait behind those of other names. For the claimer's thread.

    Attributes:
        pool_of: Returns the pool that runs a job name.
        attempts: Returns the attempts in flight, on all shards.
        is_serial: The worker takes its jobs strictly in order, so nothing is bypassed.
    """

    context: ClaimContext
    finder: WorkFinder
    pool_of: Callable[[str], str]
    attempts: Callable[[], Iterable[Attempt]]
    is_serial: bool
    _search_at: float = inf
    _queues: list[str] = field(default_factory=list)
    _after_tenants: dict[str, int] = field(default_factory=dict)
    #: The last list, by pool. It only tells whether a new one is worth a statement.
    _next_jobs: dict[str, list[NextJob]] = field(default_factory=dict)
    #: The pools that had no room when there was last nothing to claim.
    _full: list[str] = field(default_factory=list)
    _has_plan: bool = False
    _has_overtaken: bool = False

    def note_claim(self, *, has_left_jobs: bool) -> None:
        """Note an ordinary claim. Searching stops once the worker has caught up."""
        self._has_overtaken = False
        if has_left_jobs or self._is_full():
            self._start()
        else:
            self._search_at, self._next_jobs = inf, {}

    def is_ready(self) -> bool:
        """Return whether ``claim`` may find a job. Cheap, and safe in any thread."""
        return bool(self._next_jobs) and (
            self._has_plan
            or any(map(self.context.capacity.room_in, self._full))
            or bool(self.context.in_flight.below_caps)
        )

    def wait_for(self, condition: Callable[[], bool], *, timeout: float) -> bool:
        """Wait like ``AttemptsInFlight.wait_for``, and make the searches that become due."""
        in_flight, until = self.context.in_flight, monotonic() + timeout
        if self._is_full():
            self._start()
        while self._search_at < until:
            # A search stays due while no pool has room for what it might find.
            pause = max(0.0, self._search_at - monotonic()) if self._is_useful() else SEARCH_EVERY
            if pause >= timeout or not in_flight.times_out(condition, timeout=pause):
                break
            self._search_if_due()
            timeout = max(0.0, until - monotonic())
        return in_flight.wait_for(condition, timeout=timeout)

    def claim(self, *, refills_cap: bool) -> tuple[list[ClaimedJob], bool]:
        """Return newly claimed jobs of one queue, and whether they are for the spare thread."""
        if not self._search_if_due():
            if not (self._next_jobs and self._plan(ignores_caps=refills_cap)):
                return [], False
            self._list()
        for _ in range(_MAX_TRIES):
            if (plan := self._plan()) is None:
                return [], False
            if jobs := self._carry_out(plan):
                return jobs, plan.pool == SPARE
        self._next_jobs = {}
        return [], False

    @cached_property
    def _random(self) -> Random:
        # The system's generator gives up the GIL for each number, which stalls a busy claimer.
        return Random(self.context.random.random())  # noqa: S311

    def _start(self) -> None:
        has_choice = self.context.settings.fair_names or len(self.context.capacity.used) > 1
        if self._search_at == inf and has_choice and not self.is_serial:
            self._search_at = monotonic() + SEARCH_EVERY

    def _is_full(self) -> bool:
        served = self.context.order.served
        return self.context.capacity.with_free_slots(served) != served

    def _is_useful(self) -> bool:
        capacity, served = self.context.capacity, self.context.order.served
        is_wanted = self.context.settings.fair_names or capacity.with_room(served) != served
        return is_wanted and any(map(capacity.room_in, [*capacity.used, SPARE]))

    def _search_if_due(self) -> bool:
        context, started_at = self.context, monotonic()
        if started_at < self._search_at or not self._is_useful():
            return False
        self._queues = self.finder.list_pending()
        if len(self._queues) > MAX_QUEUES and not context.order.is_strict:
            self._queues = self._random.sample(self._queues, MAX_QUEUES)
        self._advance()
        self._list()
        self._plan()
        longest = context.settings.poll_interval.total_seconds()
        pause = min(_PAUSE_FACTOR * (monotonic() - started_at), longest)
        pause = max(pause, context.stretch(SEARCH_EVERY, trips=CHECK_EVERY_TRIPS))
        self._search_at = monotonic() + pause if self._queues or self._is_full() else inf
        return True

    def _list(self) -> None:
        self._next_jobs = {}
        if not self._queues:
            return
        next_jobs = list_next_jobs(
            self.context.session.connection,
            {queue: self._after_tenants.get(queue, -1) for queue in self._queues},
            walked=MAX_TENANTS,
            default_weight=self.context.settings.default_quota_weight,
        )
        for next_job in next_jobs:
            self._next_jobs.setdefault(self.pool_of(next_job.job_name), []).append(next_job)

    def _advance(self) -> None:
        """Start each queue's next walk after the tenants that were last listed."""
        listed = defaultdict[str, set[int]](set)
        for next_jobs in self._next_jobs.values():
            for next_job in next_jobs:
                listed[next_job.queue].add(next_job.tenant_id)
        served = self.context.order.served
        self._after_tenants = {q: after for q, after in self._after_tenants.items() if q in served}
        for queue, tenants in listed.items():
            after = self._after_tenants.get(queue, -1)
            walked = sorted((tenant <= after, tenant) for tenant in tenants)[:MAX_TENANTS]
            _, self._after_tenants[queue] = walked[-1]

    def _plan(self, *, ignores_caps: bool = False) -> _Plan | None:
        """Choose the next claim from the last list, and note what ``is_ready`` waits for."""
        capacity = self.context.capacity
        pools = [*self._random.sample(list(self._next_jobs), len(self._next_jobs)), SPARE]
        rooms = {pool: room for pool in pools if (room := capacity.room_in(pool))}
        waiting = {pool: self._waiting_for(pool, ignores_caps=ignores_caps) for pool in rooms}
        for_spare = waiting.pop(SPARE, None)
        # If so, the bypass serves the open queues too, which would otherwise lose their turns.
        has_closed = not all(capacity.room(one) for queues in waiting.values() for one in queues)
        plans = (
            self._plan_pool(pool, rooms[pool], queues, has_closed=has_closed)
            for pool, queues in waiting.items()
            if queues
        )
        plan = next(filter(None, plans), None)
        if plan is None and for_spare:
            plan = self._plan_spare(for_spare)
        self._has_plan = plan is not None
        self._full = [pool for pool in pools if pool not in rooms]
        return plan

    def _waiting_for(self, pool: str, *, ignores_caps: bool) -> dict[str, list[NextJob]]:
        """Return what a pool could run next, by queue, in the order of the queues' turns."""
        queues = defaultdict[str, list[NextJob]](list)
        for next_job in self._next_jobs.get(THREADS if pool == SPARE else pool, ()):
            if ignores_caps or next_job.room is None or next_job.room > 0:
                queues[next_job.queue].append(next_job)
        return {queue: queues[queue] for queue in self.context.order.rank(queues)}

    def _plan_pool(
        self, pool: str, room: int, queues: dict[str, list[NextJob]], *, has_closed: bool
    ) -> _Plan | None:
        """Serve the queue whose turn it is, unless the ordinary claim would do as well."""
        context = self.context
        queue, next_jobs = next(iter(queues.items()))
        # Never twice in a row, or many names would starve the one at the front of the queue.
        may_overtake = context.settings.fair_names and not self._has_overtaken
        if not (has_closed or (may_overtake and len({one.job_name for one in next_jobs}) > 1)):
            return None
        held = [
            one.job
            for one in self.attempts()
            if one.pool == pool and one.job.queue_name == queue and one.takes_slot
        ]
        room = min(room, context.settings.claim_batch_size)
        shares = NameShares(next_jobs, held, room, self._random)
        overtakes = may_overtake and shares.has_starved_name
        if not (has_closed or overtakes):
            return None
        return _Plan(pool, queue, shares.divide(overtakes=overtakes), overtakes)

    def _plan_spare(self, queues: dict[str, list[NextJob]]) -> _Plan | None:
        absent = {next_job.job_name for next_jobs in queues.values() for next_job in next_jobs}
        for attempt in self.attempts():
            absent.discard(attempt.job.job_name)
            if not absent:
                return None
        for queue, next_jobs in queues.items():
            if picks := NameShares(next_jobs, (), 1, self._random).pick_one(absent):
                return _Plan(SPARE, queue, picks)
            if self.context.order.is_strict:
                break
        return None

    def _carry_out(self, plan: _Plan) -> list[ClaimedJob]:
        context, pool = self.context, THREADS if plan.pool == SPARE else plan.pool
        jobs = claim_jobs_by_name(
            context.session.connection,
            queue=plan.queue,
            picks=plan.picks,
            worker_id=context.worker_id,
            lease=context.settings.lease_duration,
        )
        next_jobs = self._next_jobs[pool]
        if not jobs:
            tried = {(plan.queue, one.tenant_id, name) for one in plan.picks for name in one.names}
            next_jobs[:] = [
                f for f in next_jobs if (f.queue, f.tenant_id, f.job_name) not in tried
            ]
            return jobs
        capped = {next_job.tenant_id for next_job in next_jobs if next_job.room is not None}
        for job in jobs:
            job.is_capped = job.tenant_id in capped
        if plan.pool != SPARE:
            self._has_overtaken = plan.overtakes
        context.order.note_refilled(plan.queue)
        context.order.charge(plan.queue, len(jobs))
        context.order.expect_any()
        return jobs


# Fairness between job names: divide a pool's room among the next jobs of one queue. Does no I/O.


class NameShares:
    """Decides which tenants and names get ``room``, given the jobs that are ``in_flight``."""

    def __init__(
        self,
        next_jobs: Iterable[NextJob],
        in_flight: Iterable[ClaimedJob],
        room: int,
        random: Random,
    ) -> None:
        self._room = room
        self._random = random
        self._next_jobs = defaultdict[int, list[NextJob]](list)
        for next_job in sorted(next_jobs, key=lambda one: one.claim_order):
            self._next_jobs[next_job.tenant_id].append(next_job)
        self._held = defaultdict[int, Counter[str]](Counter)
        for job in in_flight:
            self._held[job.tenant_id][job.job_name] += 1

    @property
    def has_starved_name(self) -> bool:
        """Whether some name waits behind another, and has less than its share."""
        return any(self._overtake(tenant, self._room) for tenant in self._next_jobs)

    def divide(self, *, overtakes: bool) -> list[Pick]:
        """Give each tenant's quota to its most urgent jobs, unless a starved name overtakes."""
        return [
            (overtakes and self._overtake(tenant, quota))
            or Pick(tenant, [next_job.job_name for next_job in self._next_jobs[tenant]], quota)
            for tenant, quota in self._draw_quotas().items()
        ]

    def pick_one(self, names: set[str]) -> list[Pick]:
        """Pick one job with one of these names, for any tenant."""
        next_jobs = [
            next_job for tenant in self._next_jobs for next_job in self._contenders(tenant)
        ]
        if not (named := [next_job for next_job in next_jobs if next_job.job_name in names]):
            return []
        (next_job,) = self._random.choices(named, [one.weight for one in named])
        return [Pick(next_job.tenant_id, [next_job.job_name], 1, next_job.priority)]

    def _draw_quotas(self) -> Counter[int]:
        """Divide the room by max-min fairness, as claim_jobs does, and round at random."""
        weights = {tenant: next_jobs[0].weight for tenant, next_jobs in self._next_jobs.items()}
        held = {tenant: self._held[tenant].total() for tenant in weights}
        per_weight = (sum(held.values()) + self._room) / sum(weights.values())
        needs = [max(0.0, per_weight * weights[tenant] - held[tenant]) for tenant in weights]
        return Counter(self._random.choices(list(weights), needs, k=self._room))

    def _overtake(self, tenant: int, quota: int) -> Pick | None:
        """Pick the name with the fewest jobs in flight, up to an equal share of the tenant's."""
        _, *behind = self._contenders(tenant)
        if not behind:
            return None
        held = self._held[tenant]
        share = max(1, (held.total() + quota) // (1 + len(behind)))
        next_job = min(behind, key=lambda one: (held[one.job_name], self._random.random()))
        jobs = min(quota, share - held[next_job.job_name])
        return Pick(tenant, [next_job.job_name], jobs, next_job.priority) if jobs > 0 else None

    def _contenders(self, tenant: int) -> Iterator[NextJob]:
        """Yield the tenant's next jobs that no higher priority precedes, most urgent first."""
        highest = self._next_jobs[tenant][0].priority
        for next_job in self._next_jobs[tenant]:
            if next_job.priority >= highest:
                highest = next_job.priority
                yield next_job
