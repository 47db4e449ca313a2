"""Claims by name: keep one kind of job from holding up the rest in a saturated worker.

The ordinary claim takes the front of a queue, and only if all of the queue's pools have *room*:
they can start or prefetch more jobs. So an email would wait behind a thousand video jobs.

While jobs are left waiting, ``ByNameClaimer`` *searches* at intervals. ``_Lister`` lists the first
pending job (a ``NextJob``) of each queue, tenant and job name. From that list, ``_Planner`` plans
one of three kinds of claim:

- An *express* claim takes one job for a full pool. The job runs ahead of the prefetched jobs, or
  in one of the *spare* threads that the worker keeps for this purpose.
- A claim that *shares the slots* divides a pool's free slots among the job names.
- A claim *in order* takes the most urgent jobs of one pool. It serves a queue that the ordinary
  claim skips because another of its pools is full.

A full pool is *stalled* if no job has started or ended in it for a moment. A *crowd* is more than
``CROWD`` waiting tenants. A ``Pick`` tells the claim statement how many jobs to take for a tenant,
and with which names. A listed job's ``room`` is how many more jobs its tenant's cap allows, or
None. See docs/internals/claiming.md.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cache
from math import ceil, inf
from random import Random
from time import monotonic
from typing import Final, NamedTuple

from ...store.claim.by_name import NextJob, Pick, claim_jobs_by_name, list_next_jobs
from ...store.claim.claiming import CROWD, ClaimedJob, mark_capped_jobs
from ..capacity import SPARE, PoolLoad
from .context import ClaimContext
from .poller import Poller
from .queue_shares import QueueShares
from .site_share import add_site_jobs

#: Seconds between the searches of a saturated worker, and before its first.
SEARCH_EVERY: Final = 0.05

#: A slow search is followed by a pause this many times as long, up to the poll interval.
_PAUSE_FACTOR: Final = 20

#: The most queues in one search, unless their order is strict, and the most tenants in each.
MAX_QUEUES: Final = 16
MAX_TENANTS: Final = 100

#: A name whose jobs take this many seconds gets no express claim.
SLOW: Final = 5.0

#: How many spare threads are kept for job names that hold no slot. Tenants that hold no thread may
#: use only the rest. One is too few: the first job of any name may take it, and turn out to be
#: long.
_SPARES_FOR_NAMES: Final = 2

#: The most claims to try from one list. A claim is empty if other workers have locked or taken
#: its jobs.
_MAX_TRIES: Final = 4

#: The listed jobs, by pool and queue.
_NextJobs = dict[str, dict[str, list[NextJob]]]

#: The jobs in flight, by tenant and name.
_JobsInFlight = Mapping[tuple[int, str], int]


class State(Enum):
    """What ``ByNameClaimer`` has made of its last list, which decides if it wakes the claimer."""

    #: The worker keeps up, or every try from the list was empty. Don't wake the claimer.
    RESTING = auto()
    #: A search has just found a plan. Wake the claimer, and claim from this list.
    FRESH_PLAN = auto()
    #: The list had a plan, and has been used. Wake the claimer, but list again before a claim.
    STALE_PLAN = auto()
    #: The list has no plan. Wake the claimer once something changes that may allow one.
    NO_PLAN = auto()


class _Backlog(NamedTuple):
    """The listed jobs of one queue that would run in one pool: one for each tenant and name.

    The ``candidates`` are those of them that don't have to wait for a higher priority.
    """

    pool: str
    queue: str
    jobs: list[NextJob]
    candidates: list[NextJob]

    @property
    def is_crowded(self) -> bool:
        # The ordinary claim serves a crowd more cheaply and fairly.
        return _is_crowd(self.jobs)


class _Plan(NamedTuple):
    """The next claim by name. It has an ``express_pool`` if it is an express claim."""

    backlog: _Backlog
    #: Whether to share the slots among the job names, instead of claiming in order of urgency.
    shares_slots: bool
    express_pool: str | None = None


class ByNameClaimer:
    """Finds and claims the jobs that wait behind other names. For the claimer's thread.

    The claimer calls ``wait_for`` whenever it waits, which makes the searches, and ``claim``
    before each ordinary claim.
    """

    def __init__(self, context: ClaimContext, poller: Poller, queue_shares: QueueShares) -> None:
        self._context = context
        self._poller = poller
        # The system's generator gives up the GIL for each number, which stalls a busy claimer.
        random = cache(lambda: Random(context.random.random()))  # noqa: S311
        self._lister = _Lister(context, random)
        self._planner = _Planner(context, queue_shares, random)
        self._state = State.RESTING
        #: For NO_PLAN: which pools were full, and how many jobs the spare threads had.
        self._usage_without_plan: tuple[list[str], int] = ([], 0)
        #: When the next search is due. It is infinite while the worker isn't searching.
        self._search_at = inf
        #: Whether a claim by name has found jobs since the last ``note_handoff``.
        self._has_claimed = False

    def is_ready(self) -> bool:
        """Return whether the last list may lead to a claim. Cheap, and safe in any thread."""
        state = self._state
        if state is not State.NO_PLAN:
            return state is not State.RESTING
        full_pools, spare_jobs = self._usage_without_plan
        return (
            any(map(self._context.capacity.room_in, full_pools))
            or self._count_spare_jobs() < spare_jobs
            or bool(self._lister.next_jobs and self._context.in_flight.tenants_below_caps)
        )

    def note_ordinary_claim(self, *, has_left_jobs: bool) -> None:
        """After an ordinary claim, start searching, or stop if the worker has caught up."""
        self._planner.failed_picks.clear()
        if has_left_jobs or self._has_full_queue():
            self._start_searching()
            self._planner.allow_crowd_sharing(self._search_at)
        else:
            self._stop_searching()

    def note_job_started(self) -> None:
        """Once a job has started, the names that were claimed in vain may be tried again."""
        self._planner.failed_picks.clear()

    def note_handoff(self) -> None:
        """Note that a queue has a new job. Thread-safe.

        After a claim by name, search at once: the job that it took may have unblocked the new one.
        """
        if self._has_claimed:
            self._search_at = 0.0
            self._has_claimed = False

    def wait_for(self, condition: Callable[[], bool], *, timeout: float) -> bool:
        """Wait like ``AttemptsInFlight.wait_for``, and make the searches that become due."""
        in_flight = self._context.in_flight
        until = monotonic() + timeout
        if self._has_full_queue():
            self._start_searching()
        while self._search_at < until:
            if self._could_take_a_job():
                pause = max(0.0, self._search_at - monotonic())
            else:
                # The search stays due until a pool has room for what it might find. Don't spin.
                pause = SEARCH_EVERY
            if pause >= timeout:
                break
            if not in_flight.times_out(condition, timeout=pause):
                # The condition holds, or the claimer was woken.
                break
            self._search_if_due()
            timeout = max(0.0, until - monotonic())
        return in_flight.wait_for(condition, timeout=timeout)

    def claim(self, *, has_freed_cap: bool) -> tuple[list[ClaimedJob], str | None]:
        """Return newly claimed jobs of one queue, and their express pool if they have one.

        ``has_freed_cap`` means that a capped tenant's job has ended since the last list. That list
        may then show the tenant at its cap although it no longer is.
        """
        order = self._context.order
        self._search_if_due()
        if not self._lister.next_jobs:
            return [], None
        follows_search = self._state is State.FRESH_PLAN
        if not follows_search:
            # Between searches, query only if the old list suggests that a claim is worthwhile.
            if self._plan(follows_search=False, ignores_caps=has_freed_cap) is None:
                return [], None
            # List again, or a job could overtake one of a higher priority that has arrived since.
            # A worker with many queues first asks which of them have jobs.
            queues = self._poller.list_pending() if order.has_many_queues else order.names
            self._lister.list_jobs(queues)
        for _ in range(_MAX_TRIES):
            if not (plan := self._plan(follows_search=follows_search)):
                return [], None
            if jobs := self._try_claim(plan):
                return jobs, plan.express_pool
        self._state = State.RESTING
        return [], None

    def _try_claim(self, plan: _Plan) -> list[ClaimedJob]:
        context = self._context
        queue = plan.backlog.queue
        if not plan.shares_slots:
            self._planner.allow_crowd_sharing(self._search_at)
        jobs = claim_jobs_by_name(
            context.session.connection,
            queue=queue,
            picks=self._planner.pick(plan),
            worker_id=context.worker_id,
            lease=context.settings.lease_duration,
        )
        if not jobs:
            return []
        self._has_claimed = True
        # The queue may have more jobs, and these count against its weight.
        context.order.note_refilled(queue)
        context.order.charge(queue, len(jobs))
        capped = {job.tenant_id for job in plan.backlog.jobs if job.room is not None}
        return mark_capped_jobs(jobs, capped)

    def _start_searching(self) -> None:
        """Schedule a first search, unless a claim by name could never help this worker."""
        if self._search_at == inf and self._context.options.concurrency > 1:
            self._search_at = monotonic() + SEARCH_EVERY

    def _stop_searching(self) -> None:
        self._state = State.RESTING
        self._search_at = inf
        self._lister.next_jobs = {}
        self._has_claimed = False

    def _has_full_queue(self) -> bool:
        """Return whether any of the worker's queues has no free slot."""
        served = self._context.order.served
        return self._context.capacity.with_free_slots(served) != served

    def _could_take_a_job(self) -> bool:
        """Return whether the pools could take a job that a search might find."""
        capacity = self._context.capacity
        has_room = any(map(capacity.room_in, capacity.used_pools))
        return has_room or any(map(capacity.find_express_pool, capacity.used_pools))

    def _search_if_due(self) -> None:
        """List the next jobs, schedule the next search, and note whether the list has a plan."""
        context = self._context
        started_at = monotonic()
        if started_at < self._search_at or not self._could_take_a_job():
            return
        self._planner.failed_picks.clear()
        self._lister.advance_tenant_cursors()
        queues = self._poller.list_pending()
        self._lister.list_jobs(queues)
        longest = context.settings.poll_interval.total_seconds()
        # Search less often if the query is slow, or if the server is far away.
        pause = min(_PAUSE_FACTOR * (monotonic() - started_at), longest)
        pause = max(pause, context.stretch_for_latency(SEARCH_EVERY))
        if queues or self._has_full_queue():
            self._search_at = monotonic() + pause
        else:
            self._search_at = inf
        if self._plan(follows_search=True):
            self._state = State.FRESH_PLAN

    def _plan(self, *, follows_search: bool, ignores_caps: bool = False) -> _Plan | None:
        """Plan the next claim from the last list, and change the state to match."""
        next_jobs = self._lister.next_jobs
        full_pools = [pool for pool in next_jobs if not self._context.capacity.room_in(pool)]
        plan = self._planner.plan(
            next_jobs, full_pools, follows_search=follows_search, ignores_caps=ignores_caps
        )
        if plan:
            self._state = State.STALE_PLAN
        else:
            # Set this first, because another thread reads it as soon as it sees the state.
            self._usage_without_plan = (full_pools, self._count_spare_jobs())
            self._state = State.NO_PLAN
        return plan

    def _count_spare_jobs(self) -> int:
        spare = self._context.capacity.loads.get(SPARE)
        return spare.in_flight if spare else 0


@dataclass
class _Lister:
    """Lists the next jobs. If many tenants are waiting, they take turns to be listed."""

    context: ClaimContext
    get_random: Callable[[], Random]
    next_jobs: _NextJobs = field(default_factory=dict)
    #: For each queue, the tenant after which its next list starts.
    _after_tenants: dict[str, int] = field(default_factory=dict)

    def list_jobs(self, queues: list[str]) -> None:
        """Fill ``next_jobs`` from these queues, for a limited number of tenants."""
        context = self.context
        self.next_jobs = {}
        if len(queues) > MAX_QUEUES and not context.order.is_strict:
            queues = self.get_random().sample(queues, MAX_QUEUES)
        after = {queue: self._after_tenants.get(queue, -1) for queue in queues}
        connection = context.session.connection
        weight = context.settings.default_quota_weight
        pages = defaultdict[str, list[NextJob]](list)
        for job in list_next_jobs(connection, after, walked=MAX_TENANTS, default_weight=weight):
            pages[job.queue].append(job)
        for queue, page in pages.items():
            # In a crowd, always list the jobs without a tenant, even if it isn't their turn.
            jobs = add_site_jobs(context, page) if _is_crowd(page) else page
            for job in jobs:
                by_queue = self.next_jobs.setdefault(context.pool_of(job.job_name), {})
                by_queue.setdefault(queue, []).append(job)

    def advance_tenant_cursors(self) -> None:
        """Start each queue's next list after the tenants that were last listed."""
        served = self.context.order.served
        pool_lists = self.next_jobs.values()
        self._after_tenants = {
            queue: after for queue, after in self._after_tenants.items() if queue in served
        }
        listed_queues = {queue for by_queue in pool_lists for queue in by_queue}
        for queue in listed_queues:
            after = self._after_tenants.get(queue, -1)
            tenants = {job.tenant_id for by_queue in pool_lists for job in by_queue.get(queue, ())}
            # The statement reads upward from ``after``, and then from the lowest ID again.
            in_read_order = sorted((tenant <= after, tenant) for tenant in tenants)
            _, last_tenant = in_read_order[:MAX_TENANTS][-1]
            self._after_tenants[queue] = last_tenant


@dataclass
class _Planner:
    """Chooses a claim from a list of next jobs, and the picks for that claim. It runs no query."""

    context: ClaimContext
    queue_shares: QueueShares
    get_random: Callable[[], Random]
    #: The queue, tenant and name of each job that was claimed in vain since a job last started,
    #: because it was locked or was blocked at a gate. Plans leave these out.
    failed_picks: set[tuple[str, int, str]] = field(default_factory=set)
    #: When a crowd's slots may next be shared by name. The ordinary claim serves a crowd better,
    #: so each sharing makes this infinite, and a claim in order resets it to the next search.
    _share_crowd_at: float = 0.0

    def allow_crowd_sharing(self, next_search_at: float) -> None:
        """With a claim in order, allow a crowd's slots to be shared again from the next search."""
        self._share_crowd_at = min(self._share_crowd_at, next_search_at)

    def plan(
        self,
        next_jobs: _NextJobs,
        full_pools: list[str],
        *,
        follows_search: bool,
        ignores_caps: bool,
    ) -> _Plan | None:
        """Choose the next claim, or return None to leave it to the ordinary claim.

        ``follows_search`` is True for the first claim after a search.
        """
        with_room: list[_Backlog] = []
        # Shuffle the pools, so that none always goes first.
        for pool in self.get_random().sample(list(next_jobs), len(next_jobs)):
            backlogs = self._build_backlogs(pool, next_jobs[pool], ignores_caps=ignores_caps)
            if plan := self._plan_express(backlogs, follows_search=follows_search):
                return plan
            if pool not in full_pools:
                with_room += backlogs
        return self._plan_for_pools_with_room(with_room)

    def _build_backlogs(
        self, pool: str, listed: dict[str, list[NextJob]], *, ignores_caps: bool
    ) -> list[_Backlog]:
        """Return what a pool could run next, in the order of the queues' turns.

        Leave out the failed picks and, unless ``ignores_caps``, the tenants at their caps.
        """

        def usable(jobs: list[NextJob]) -> list[NextJob]:
            jobs = [job for job in jobs if ignores_caps or job.room is None or job.room > 0]
            return [
                job
                for job in jobs
                if (job.queue, job.tenant_id, job.job_name) not in self.failed_picks
            ]

        backlogs = []
        for queue in self.context.order.rank(listed):
            if jobs := usable(listed[queue]):
                candidates = usable(find_candidates(listed[queue]))
                backlogs.append(_Backlog(pool, queue, jobs, candidates))
        return backlogs

    def _plan_express(self, backlogs: list[_Backlog], *, follows_search: bool) -> _Plan | None:
        """Plan an express claim, of one job for the pool of these backlogs, if that is full."""
        eligible = backlogs[:1] if self.context.order.is_strict else backlogs
        for backlog in eligible:
            express_pool = self.context.capacity.find_express_pool(backlog.pool)
            if express_pool is None:
                return None
            # A pool that isn't stalled will soon have room anyway, so it gets one job per search.
            if not (follows_search or self.context.capacity.loads[backlog.pool].is_stalled):
                return None
            if jobs := self._find_express_jobs(backlog, express_pool):
                narrowed = backlog._replace(candidates=jobs)
                return _Plan(narrowed, shares_slots=True, express_pool=express_pool)
        return None

    def _find_express_jobs(self, backlog: _Backlog, express_pool: str) -> list[NextJob]:
        """Return the candidates whose name holds no slot, and isn't known to be slow.

        If there are none, a tenant that holds no thread may get a spare thread instead.
        """
        loads = self.context.capacity.loads
        load = loads[backlog.pool]
        without_slot = [
            job
            for job in backlog.candidates
            if not load.names[job.job_name] and not loads[express_pool].names[job.job_name]
        ]
        # A name that has never run is assumed to be fast only if the pool is stalled.
        unknown = 0.0 if load.is_stalled else inf
        jobs = [
            job for job in without_slot if load.times.average_seconds(job.job_name, unknown) < SLOW
        ]
        if not jobs:
            return self._find_jobs_of_threadless_tenants(backlog) if express_pool == SPARE else []
        if express_pool == SPARE:
            return jobs
        # The job overtakes the prefetched ones, so its priority must be at least theirs.
        lowest_priority = self._find_priority_to_go_first(backlog)
        return [job for job in jobs if job.priority >= lowest_priority]

    def _find_jobs_of_threadless_tenants(self, backlog: _Backlog) -> list[NextJob]:
        """Return the next jobs of the tenants that hold no thread, if one may take a spare."""
        loads = self.context.capacity.loads
        load = loads[backlog.pool]
        if loads[SPARE].free <= _SPARES_FOR_NAMES or not load.is_stalled:
            return []
        # Give a crowd with fast jobs no spare threads. Its pool looks stalled whenever a write of
        # outcomes is slow, and most of its tenants hold no thread at any moment anyway.
        if load.has_prefetched and backlog.is_crowded:
            return []
        tenants_with_threads = {
            attempt.job.tenant_id
            for attempt in self.context.all_attempts()
            if attempt.pool in {backlog.pool, SPARE}
        }
        return [job for job in backlog.candidates if job.tenant_id not in tenants_with_threads]

    def _find_priority_to_go_first(self, backlog: _Backlog) -> float:
        """Return the lowest priority with which a job may go ahead of the prefetched jobs.

        It is infinite if another job already has that position, or if the order is strict and the
        pool has jobs of another queue.
        """
        pool_attempts = [
            attempt for attempt in self.context.all_attempts() if attempt.pool == backlog.pool
        ]
        is_strict = self.context.order.is_strict
        if any(
            attempt.is_express or (is_strict and attempt.job.queue_name != backlog.queue)
            for attempt in pool_attempts
        ):
            return inf
        prefetched = [attempt.job for attempt in pool_attempts if not attempt.has_begun]
        return max((job.priority for job in prefetched), default=-inf)

    def _plan_for_pools_with_room(self, backlogs: list[_Backlog]) -> _Plan | None:
        """Plan a claim from the first backlog, unless the ordinary claim would do as well.

        All of the backlogs belong to pools that have room.
        """
        if not backlogs:
            return None
        shareable = [backlog for backlog in backlogs if self._can_share_slots(backlog)]
        first = backlogs[0]
        if first in shareable:
            return _Plan(first, shares_slots=True)
        # A claim by name must serve a queue that the ordinary claim skips, because another of its
        # pools is full. It then serves all backlogs in turn, or the others would lose their turns.
        skips_a_queue = not all(self.context.capacity.room(backlog.queue) for backlog in backlogs)
        # Do the same if a later backlog is shareable, but leave a crowd to the ordinary claim.
        if skips_a_queue or (shareable and not first.is_crowded):
            return _Plan(first, shares_slots=False)
        return None

    def _can_share_slots(self, backlog: _Backlog) -> bool:
        """Return whether a tenant has candidates of several names, and they may share now."""
        tenants = {job.tenant_id for job in backlog.candidates}
        if len(backlog.candidates) <= len(tenants):
            return False
        return monotonic() >= self._share_crowd_at or not backlog.is_crowded

    def pick(self, plan: _Plan) -> list[Pick]:
        """Return how many jobs to claim for each tenant, and with which names."""
        context = self.context
        backlog = plan.backlog
        load = context.capacity.loads[backlog.pool]
        max_jobs = 1 if plan.express_pool else context.settings.claim_batch_size
        # Take no more than the queue's weight entitles it to.
        room = self.queue_shares.limit(backlog.queue, max(1, min(load.room, max_jobs)))
        jobs_in_flight = Counter(
            (attempt.job.tenant_id, attempt.job.job_name)
            for attempt in context.all_attempts()
            if attempt.pool == backlog.pool
            and attempt.job.queue_name == backlog.queue
            and attempt.takes_slot
        )
        if plan.shares_slots:
            picks = share_slots(backlog.candidates, load, jobs_in_flight, room, self.get_random())
            if backlog.is_crowded and not plan.express_pool:
                self._share_crowd_at = inf
        else:
            picks = share_in_order(backlog.jobs, jobs_in_flight, room, self.get_random())
        # Count the picks as failed in advance. They are cleared if a job starts.
        self.failed_picks |= {
            (backlog.queue, pick.tenant_id, name) for pick in picks for name in pick.names
        }
        return picks


def _is_crowd(jobs: list[NextJob]) -> bool:
    return len({job.tenant_id for job in jobs}) > CROWD


def find_candidates(next_jobs: Sequence[NextJob]) -> list[NextJob]:
    """Return the next jobs that may start first within their tenant, most urgent first.

    A job is left out if one with a higher priority is ahead of it in its tenant's claim order.
    """
    candidates = []
    highest: dict[int, int] = {}
    for job in sorted(next_jobs, key=lambda job: job.claim_order):
        if job.priority >= highest.get(job.tenant_id, job.priority):
            highest[job.tenant_id] = job.priority
            candidates.append(job)
    return candidates


def share_slots(
    candidates: Sequence[NextJob],
    load: PoolLoad,
    in_flight: _JobsInFlight,
    room: int,
    random: Random,
) -> list[Pick]:
    """Hand out the free slots one by one, and return picks for up to ``room`` jobs in all.

    **A free slot goes to the job name that holds the fewest.** On a tie it goes to the name whose
    turn is next, and then to the oldest job. The tenants' weights and the priorities come first.

    Prefetched jobs count by the slots that they keep busy, so a slot is one slow job or many fast
    ones: see ``PoolLoad.jobs_per_slot``.
    """
    # ``room`` limits the whole claim, while ``job.room`` is what one tenant's cap still allows.
    free_slots = min(room, max(1, ceil(load.size - load.taken)))
    needs = _compute_tenant_needs(candidates, in_flight, free_slots, load.jobs_per_slot)
    slots_by_name = {job.job_name: load.count_slots_held(job.job_name) for job in candidates}
    jobs_to_claim: Counter[NextJob] = Counter()
    tenant_slots: Counter[int] = Counter()
    for _ in range(free_slots):
        # Draw a tenant in proportion to its need, and then take its name with the fewest slots.
        # The weights must not all be zero.
        weights = [max(need, 1e-9) for need in needs.values()]
        (tenant,) = random.choices(list(needs), weights)
        tenant_jobs = (job for job in candidates if job.tenant_id == tenant)
        job = min(
            tenant_jobs,
            key=lambda candidate: (
                slots_by_name[candidate.job_name],
                load.times.next_turn_at(candidate.job_name),
            ),
        )
        # Unless the tenant has reached its cap, claim enough jobs of that name to fill the slot.
        if job.room is None or tenant_slots[tenant] < job.room:
            tenant_room = room if job.room is None else min(room, job.room)
            max_jobs = max(1, tenant_room // free_slots)
            jobs_to_claim[job] += min(round(load.jobs_per_slot(job.job_name)), max_jobs)
            slots_by_name[job.job_name] += 1
        tenant_slots[tenant] += 1
        needs[tenant] -= 1
    # Keep only the first pick of a capped tenant. The statement checks the cap for each pick
    # separately, so several picks together could exceed it.
    first_picks = {job.tenant_id: job for job in reversed(jobs_to_claim)}
    return [
        Pick(job.tenant_id, [job.job_name], jobs, job.priority)
        for job, jobs in jobs_to_claim.items()
        if job.room is None or job is first_picks[job.tenant_id]
    ]


def share_in_order(
    next_jobs: Sequence[NextJob], in_flight: _JobsInFlight, room: int, random: Random
) -> list[Pick]:
    """Divide ``room`` among the tenants. Each gets its most urgent jobs, whatever their names."""
    needs = _compute_tenant_needs(next_jobs, in_flight, room, lambda name: 1)
    jobs_by_tenant = Counter(random.choices(list(needs), list(needs.values()), k=room))
    picks = {tenant: Pick(tenant, [], jobs) for tenant, jobs in jobs_by_tenant.items()}
    for job in next_jobs:
        if job.tenant_id in picks:
            picks[job.tenant_id].names.append(job.job_name)
    return list(picks.values())


def _compute_tenant_needs(
    next_jobs: Sequence[NextJob],
    in_flight: _JobsInFlight,
    new_units: int,
    jobs_per_unit: Callable[[str], float],
) -> dict[int, float]:
    """Return each tenant's *need*: how far it is below its fair share, as in claim_jobs.sql.

    The caller chooses the unit, which is a slot or a job. ``new_units`` are about to be handed
    out, and ``jobs_per_unit`` returns how many jobs of a name count as one.
    """
    weights = {job.tenant_id: job.weight for job in next_jobs}
    used: defaultdict[int, float] = defaultdict(float)
    for (tenant, name), jobs in in_flight.items():
        used[tenant] += jobs / jobs_per_unit(name)
    total = sum(used[tenant] for tenant in weights) + new_units
    per_weight = total / sum(weights.values())
    return {tenant: max(0.0, per_weight * weights[tenant] - used[tenant]) for tenant in weights}
