"""Claims by name: keep one kind of job from holding up the rest in a saturated worker.

The ordinary claim takes the front of a queue, and only if all of the queue's pools have *room*:
they can start or prefetch more jobs. So an email would wait behind a thousand video jobs.

While jobs are left waiting, ``ByNameClaimer`` *searches* at intervals: it lists the first pending
job (a ``NextJob``) of each queue, tenant and job name. From that list, ``_plan`` chooses one of
three kinds of claim, and shares.py chooses the jobs:

- An *express* claim takes one job for a full pool. The job runs ahead of the prefetched jobs, or
  in one of the *spare* threads that the worker keeps for this purpose.
- A claim that *shares the slots* divides a pool's free slots among the job names.
- A claim *in order* takes the most urgent jobs of one pool. It serves a queue that the ordinary
  claim skips because another of its pools is full.

The claimer calls ``wait_for`` whenever it waits, which makes the searches, and ``claim`` before
each ordinary claim. Between searches, the old list only serves to decide whether to list again.

A full pool is *stalled* if no job has started or ended in it for a moment. A *crowd* is more than
``CROWD`` waiting tenants. A ``Pick`` tells the claim statement how many jobs to take for a tenant,
and with which names. See docs/internals/claiming.md.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from math import inf
from random import Random
from time import monotonic
from typing import Final, NamedTuple

from ...store.by_name import NextJob, Pick, claim_jobs_by_name, list_next_jobs
from ...store.claim import CROWD, ClaimedJob, mark_capped_jobs
from ..capacity import SPARE
from .context import ClaimContext
from .poller import Poller
from .queue_shares import QueueShares
from .shares import find_candidates, share_in_order, share_slots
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


@dataclass
class ByNameClaimer:
    """Finds and claims the jobs that wait behind other names. For the claimer's thread."""

    context: ClaimContext
    poller: Poller
    queue_shares: QueueShares
    #: When the next search is due. It is infinite while the worker isn't searching.
    _search_at: float = inf
    #: When a crowd's slots may next be shared by name. The ordinary claim serves a crowd better,
    #: so each sharing makes this infinite, and a claim in order resets it to the next search.
    _share_crowd_at: float = 0.0
    #: For each queue, the tenant after which its next list starts.
    _after_tenants: dict[str, int] = field(default_factory=dict)
    #: The last list, by pool and queue. Once used, it only tells whether a new one is worthwhile.
    _next_jobs_by_pool: dict[str, dict[str, list[NextJob]]] = field(default_factory=dict)
    #: Whether the last search has led to a plan that ``claim`` hasn't acted on yet.
    _search_has_plan: bool = False
    #: The queue, tenant and name of each job that was claimed in vain since a job last started,
    #: because it was locked or was blocked at a gate. Plans leave these out.
    failed_picks: set[tuple[str, int, str]] = field(default_factory=set)
    #: Returns whether the last list may lead to a claim. Cheap, and safe in any thread.
    is_ready: Callable[[], bool] = lambda: False
    #: Whether a claim by name has found jobs since the last ``note_handoff``.
    _has_claimed: bool = False

    def note_ordinary_claim(self, *, has_left_jobs: bool) -> None:
        """After an ordinary claim, start searching, or stop if the worker has caught up."""
        self.failed_picks.clear()
        if has_left_jobs or self._has_full_queue():
            self._start_searching()
            self._share_crowd_at = min(self._share_crowd_at, self._search_at)
        else:
            self._stop_searching()

    def note_handoff(self) -> None:
        """Note that a queue has a new job. Thread-safe.

        After a claim by name, search at once: the job that it took may have unblocked the new one.
        """
        if self._has_claimed:
            self._search_at = 0.0
            self._has_claimed = False

    def wait_for(self, condition: Callable[[], bool], *, timeout: float) -> bool:
        """Wait like ``AttemptsInFlight.wait_for``, and make the searches that become due."""
        in_flight = self.context.in_flight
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
        context = self.context
        order = self.context.order
        self._search_if_due()
        follows_search = self._search_has_plan
        self._search_has_plan = False
        if not follows_search:
            # Between searches, query only if the old list suggests that a claim is worthwhile.
            if not self._next_jobs_by_pool:
                return [], None
            if self._plan(follows_search=False, ignores_caps=has_freed_cap) is None:
                return [], None
            # List again, or a job could overtake one of a higher priority that has arrived since.
            # A worker with many queues first asks which of them have jobs.
            queues = self.poller.list_pending() if order.has_many_queues else order.names
            self._list_next_jobs(queues)
        for _ in range(_MAX_TRIES):
            if not (plan := self._plan(follows_search=follows_search)):
                return [], None
            queue = plan.backlog.queue
            picks = self._choose_picks(plan)
            # Count the picks as failed in advance. The claimer clears them if a job starts.
            self.failed_picks |= {
                (queue, pick.tenant_id, name) for pick in picks for name in pick.names
            }
            jobs = claim_jobs_by_name(
                context.session.connection,
                queue=queue,
                picks=picks,
                worker_id=context.worker_id,
                lease=context.settings.lease_duration,
            )
            if jobs:
                self._has_claimed = True
                # The queue may have more jobs, and these count against its weight.
                order.note_refilled(queue)
                order.charge(queue, len(jobs))
                # A listed job's ``room`` is how many more its tenant's cap allows, or None.
                capped = {job.tenant_id for job in plan.backlog.jobs if job.room is not None}
                return mark_capped_jobs(jobs, capped), plan.express_pool
        # Every try was empty, so don't wake the claimer for this list again.
        self.is_ready = lambda: False
        return [], None

    @cached_property
    def _random(self) -> Random:
        # The system's generator gives up the GIL for each number, which stalls a busy claimer.
        return Random(self.context.random.random())  # noqa: S311

    def _start_searching(self) -> None:
        """Schedule a first search, unless a claim by name could never help this worker."""
        if self._search_at == inf and self.context.options.concurrency > 1:
            self._search_at = monotonic() + SEARCH_EVERY

    def _stop_searching(self) -> None:
        self._search_at = inf
        self._next_jobs_by_pool = {}
        self.is_ready = lambda: False
        self._has_claimed = False

    def _has_full_queue(self) -> bool:
        """Return whether any of the worker's queues has no free slot."""
        served = self.context.order.served
        return self.context.capacity.with_free_slots(served) != served

    def _could_take_a_job(self) -> bool:
        """Return whether the pools could take a job that a search might find."""
        capacity = self.context.capacity
        has_room = any(map(capacity.room_in, capacity.used_pools))
        return has_room or any(map(capacity.find_express_pool, capacity.used_pools))

    def _search_if_due(self) -> None:
        """List the next jobs, schedule the next search, and note whether the list has a plan."""
        context = self.context
        started_at = monotonic()
        if started_at < self._search_at or not self._could_take_a_job():
            return
        self.failed_picks.clear()
        self._advance_tenant_cursors()
        queues = self.poller.list_pending()
        self._list_next_jobs(queues)
        longest = context.settings.poll_interval.total_seconds()
        # Search less often if the query is slow, or if the server is far away.
        pause = min(_PAUSE_FACTOR * (monotonic() - started_at), longest)
        pause = max(pause, context.stretch_for_latency(SEARCH_EVERY))
        if queues or self._has_full_queue():
            self._search_at = monotonic() + pause
        else:
            self._search_at = inf
        self._search_has_plan = self._plan(follows_search=True) is not None

    def _list_next_jobs(self, queues: list[str]) -> None:
        """Fill ``_next_jobs_by_pool`` from these queues, for a limited number of tenants."""
        context = self.context
        self._next_jobs_by_pool = {}
        if len(queues) > MAX_QUEUES and not context.order.is_strict:
            queues = self._random.sample(queues, MAX_QUEUES)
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
                by_queue = self._next_jobs_by_pool.setdefault(context.pool_of(job.job_name), {})
                by_queue.setdefault(queue, []).append(job)

    def _advance_tenant_cursors(self) -> None:
        """Start each queue's next list after the tenants that were last listed."""
        served = self.context.order.served
        pool_lists = self._next_jobs_by_pool.values()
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

    def _plan(self, *, follows_search: bool, ignores_caps: bool = False) -> _Plan | None:
        """Choose the next claim from the last list, or None to leave it to the ordinary claim.

        Also set ``is_ready``. ``follows_search`` is True for the first claim after a search.
        """
        capacity = self.context.capacity
        in_flight = self.context.in_flight
        # Shuffle the pools, so that none always goes first.
        pools = self._random.sample(list(self._next_jobs_by_pool), len(self._next_jobs_by_pool))
        backlogs = {pool: self._build_backlogs(pool, ignores_caps=ignores_caps) for pool in pools}
        full_pools = [pool for pool in pools if not capacity.room_in(pool)]
        plan = None
        for pool in pools:
            plan = self._plan_express(backlogs[pool], follows_search=follows_search)
            if plan:
                break
        if plan is None:
            with_room = [
                backlog for pool in pools if pool not in full_pools for backlog in backlogs[pool]
            ]
            plan = self._plan_for_pools_with_room(with_room)
        spare = capacity.loads.get(SPARE)
        spare_jobs = spare.in_flight if spare else 0

        def is_ready() -> bool:
            """Return whether the list has a plan, or something has changed that may allow one."""
            if plan or any(map(capacity.room_in, full_pools)):
                return True
            has_freed_spare = spare is not None and spare.in_flight < spare_jobs
            return has_freed_spare or bool(pools and in_flight.tenants_below_caps)

        self.is_ready = is_ready
        return plan

    def _build_backlogs(self, pool: str, *, ignores_caps: bool) -> list[_Backlog]:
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

        listed = self._next_jobs_by_pool[pool]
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

    def _choose_picks(self, plan: _Plan) -> list[Pick]:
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
        if not plan.shares_slots:
            self._share_crowd_at = min(self._share_crowd_at, self._search_at)
            return share_in_order(backlog.jobs, jobs_in_flight, room, self._random)
        if backlog.is_crowded and not plan.express_pool:
            # Don't share a crowd's slots again until after a claim in order and the next search.
            self._share_crowd_at = inf
        return share_slots(backlog.candidates, load, jobs_in_flight, room, self._random)


def _is_crowd(jobs: list[NextJob]) -> bool:
    return len({job.tenant_id for job in jobs}) > CROWD
