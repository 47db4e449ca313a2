"""Fair queuing: claim jobs tenant by tenant, with each claim continuing where the last stopped.

A queue's tenants form a ring, ordered by ID. One claim *walks* a bounded part of the ring, and a
*round* is as many walks as it takes to pass every tenant. store/claim/claim_jobs.sql computes the
shares but is stateless, so this module keeps the position and the rounding offset between claims.

If only one tenant has jobs, as on a site without tenants, a cheaper statement claims them: see
``_claim_once``. Otherwise these terms apply:

- A walk is *truncated* if there may be more tenants than it has read.
- A tenant's *share* of a claim follows its weight, and is rarely a whole number of jobs. Three
  equal tenants each get 3.33 of 10 slots, so one of them must get 4. The *offset* decides which.
  It changes between claims, so that rounding favors no tenant over time.
- If a claim is full before its last tenant has got its whole share, the rest is the *carry*, and
  the next claim starts with that tenant.
- The *site* is tenant 0: the jobs without a tenant.

See docs/internals/claiming.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import timedelta
from math import inf
from random import Random
from typing import Any, Final

from ...store.claim.claiming import (
    Claim,
    ClaimedJob,
    claim_jobs,
    claim_jobs_of_tenant,
    list_queues,
    read_next_priorities,
)
from ...store.execute import Executor, WorkerId
from .queue_order import QueueOrder

#: Tenant IDs are bigints, and the walk wraps around from the highest to the lowest.
_LOWEST_TENANT: Final = -(2**63)
_HIGHEST_TENANT: Final = 2**63 - 1
_RING_SIZE: Final = 2**64

#: The step by which the offset advances. Multiples of the golden ratio fill [0, 1) more evenly
#: than random numbers do.
_OFFSET_STEP: Final = (5**0.5 - 1) / 2

#: The most walks in a round that finds no job, so that the other queues get their turn.
_MAX_WALKS: Final = 50

#: A claim of at most this size may be for long jobs, because those aren't prefetched. Another
#: tenant would then wait long, so the single-tenant statement must first check that there is none.
_SMALL_CLAIM: Final = 16


@dataclass(slots=True)
class TenantWalk:
    """The position of the walk over one queue's tenants, and what the last claim found.

    Attributes:
        after_tenant: The next walk starts after this tenant.
        mean_weight: The mean weight of the tenants in the last round.
        offset: Where the rounding of shares starts, in [0, 1).
        carry: Jobs that the tenant right after ``after_tenant`` may still take.
        sole_tenant: The only tenant with work, if there is just one.
        is_drained: The last claim left no pending job, not even a locked one.
        has_caps: Some tenant with work has a cap.
        has_full_round: The first round has ended, so ``mean_weight`` covers all tenants.
        jobs_since_site_turn: How many jobs a crowd of tenants has got. See site_share.py.
        last_crowd_job_name: The name of the latest of them.
        site_empty_until: The site had no job, and gets no turn before this time.
    """

    after_tenant: int
    mean_weight: float
    offset: float
    carry: int = 0
    sole_tenant: int | None = None
    is_drained: bool = False
    has_caps: bool = False
    #: How many tenant IDs the current round has passed. It ends when that is all of them.
    _ids_passed: int = 0
    #: The sum of the mean weights that this round's walks have seen, and how many walks that is.
    _weight_sum: float = 0.0
    _walk_count: int = 0
    has_full_round: bool = False
    jobs_since_site_turn: int = 0
    last_crowd_job_name: str = ""
    site_empty_until: float = 0.0

    def advance(self, claim: Claim, random: Random) -> None:
        """Update the position after a claim."""
        start = self.after_tenant
        # A tenant that yielded no job has nothing to carry over.
        self.carry = claim.carry if claim.jobs else 0
        if not self.carry:
            self.after_tenant = claim.last_tenant
        elif claim.last_tenant == _LOWEST_TENANT:
            self.after_tenant = _HIGHEST_TENANT
        else:
            # Stop one ID before the last tenant, so that the next walk includes it again.
            self.after_tenant = claim.last_tenant - 1
        self.sole_tenant = claim.sole_tenant
        self.is_drained = claim.is_drained
        self.has_caps = bool(claim.capped)
        if claim.mean_weight is not None:
            self._weight_sum += claim.mean_weight
            self._walk_count += 1
        if claim.is_truncated:
            # More tenants follow. ``reach`` is the sum of the shares so far. Adding its fraction
            # to the offset rounds the next shares as if a single claim had seen all tenants.
            self.offset = (self.offset + max(0.0, claim.reach)) % 1.0
            distance = (self.after_tenant - start) % _RING_SIZE
            if distance == 0 and not self.carry:
                # The walk has ended where it started, so it has gone all the way around.
                distance = _RING_SIZE
            self._ids_passed += distance
        else:
            self.offset = (self.offset + _OFFSET_STEP) % 1.0
        ends_round = self._ids_passed >= _RING_SIZE
        # After the first round, update the mean weight only between rounds. Otherwise a tenant
        # would get more if its neighbors in the ring have low weights.
        if self._walk_count and (ends_round or not self.has_full_round):
            self.mean_weight = self._weight_sum / self._walk_count
            self.has_full_round = ends_round
        if ends_round:
            self._ids_passed = 0
            self._weight_sum = 0.0
            self._walk_count = 0
            # A new offset, so that different tenants have their shares rounded up next.
            self.offset = random.random()


@dataclass(slots=True, kw_only=True)
class TenantWalker:
    """Claims from one queue at a time, in ``order``, sharing fairly between its tenants."""

    order: QueueOrder
    worker_id: WorkerId
    lease: timedelta
    default_weight: int
    random: Random
    #: Tells the claim statement how many slots each job needs, if that isn't one thread each.
    describe_slot_use: Callable[[], str | None] = lambda: None
    #: Claims jobs without a tenant out of turn, if many tenants are waiting. See site_share.py.
    claim_for_site: Callable[[str, TenantWalk, int], list[ClaimedJob]] = lambda *_: []
    walks: dict[str, TenantWalk] = field(default_factory=dict)
    #: The time until the next delayed job is due. A single-tenant claim reads it if it empties its
    #: queue.
    next_due: timedelta | None = None

    def claim(
        self,
        connection: Executor,
        limit: int,
        room: Callable[[str], int] | None = None,
        *,
        needs_refill: Callable[[], bool] = lambda: False,
        knows_ready_queues: bool = False,
    ) -> list[ClaimedJob]:
        """Claim up to ``limit`` jobs, or ``room(queue)`` if less, from the first queue with any.

        The result is empty only if every queue with room is empty, paused, at its caps, or
        skipped.

        Args:
            needs_refill: Returns whether a capped tenant's job has ended. Its next job should then
                start without delay, so recently empty queues are skipped.
            knows_ready_queues: The caller knows which queues have got jobs. Those are tried first.
        """
        is_woken = bool(self.order.woken)
        for queue in self._queues_to_try(
            connection, needs_refill, knows_ready_queues=knows_ready_queues
        ):
            size = limit if room is None else min(limit, room(queue))
            if size <= 0 or (self.order.was_empty(queue) and needs_refill()):
                continue
            if jobs := self._claim_from(connection, queue, size):
                # Count the jobs against the queue's weight.
                self.order.charge(queue, len(jobs))
                walk = self.walks[queue]
                took_last_jobs = walk.sole_tenant is not None and len(jobs) < size
                # Note the queue as empty, which saves the next claim a try, only if something will
                # announce its next job: a wake-up, or the end of a capped job. A worker that found
                # these jobs by polling gets no wake-up for the next ones.
                if took_last_jobs and (is_woken or walk.has_caps):
                    self.order.note_empty(queue)
                return jobs
            self.order.note_empty(queue)
        return []

    def mark_capped_queues_refilled(self) -> None:
        """Try every queue with capped tenants before empty ones, so that none of them starves."""
        for queue in self.order.active & self.walks.keys():
            if self.walks[queue].has_caps:
                self.order.note_refilled(queue)

    def has_jobs_behind_caps(self) -> bool:
        """Return whether the last claim of some queue met a capped tenant, and left jobs."""
        walks = (self.walks[queue] for queue in self.order.active & self.walks.keys())
        return any(walk.has_caps and not walk.is_drained for walk in walks)

    def _queues_to_try(
        self, connection: Executor, needs_refill: Callable[[], bool], *, knows_ready_queues: bool
    ) -> Iterator[str]:
        """Yield the queues that may have jobs, in the order in which to try them.

        A worker with many queues first lists those that have jobs, which takes only one statement.
        """
        order = self.order
        lists_first = order.should_list(knows_ready_queues=knows_ready_queues)
        if lists_first:
            order.note_listed(list_queues(connection))
        tried = order.candidates(knows_ready_queues=knows_ready_queues)
        # In this mode, the queue whose next job has the highest priority goes first.
        if order.compares_priorities and len(tried) > 1:
            priorities = read_next_priorities(connection, tried)
            tried = sorted(order.rank(tried), key=lambda queue: -priorities.get(queue, -inf))
        yield from tried
        # All of those were empty. List the queues now, unless the list is fresh, because the
        # worker must not go to sleep based on an old one.
        if order.has_many_queues and not (lists_first or needs_refill()):
            order.note_listed(list_queues(connection))
            yield from order.rank(order.active.difference(tried))

    def _claim_from(self, connection: Executor, queue: str, limit: int) -> list[ClaimedJob]:
        """Make one round by weight. If that finds no job, make another that ignores the weights.

        Locked and expired jobs count as work, so the tenants with the largest shares may have
        nothing that can be claimed while a lighter tenant does.
        """
        walk = self._get_or_start_walk(queue)
        if jobs := self.claim_for_site(queue, walk, limit):
            walk.is_drained = False
            return jobs
        # The second round ignores the weights: its first tenant may fill the whole claim.
        for takes_all in (False, True):
            distance = 0
            some_tenant_may_start = False
            for _ in range(_MAX_WALKS):
                start = walk.after_tenant
                claim = self._claim_once(connection, queue, limit, first_takes_all=takes_all)
                if claim.jobs:
                    return claim.jobs
                if claim.has_room:
                    some_tenant_may_start = True
                ids_passed = (walk.after_tenant - start) % _RING_SIZE
                # A walk that ends where it started has gone all the way around.
                distance += ids_passed or _RING_SIZE
                # The round is over once the walks have passed every tenant.
                if not claim.is_truncated or distance >= _RING_SIZE:
                    break
            # No tenant may start a job, so ignoring the weights wouldn't help.
            if not some_tenant_may_start:
                break
        return []

    def _get_or_start_walk(self, queue: str) -> TenantWalk:
        walk = self.walks.get(queue)
        if walk is None:
            # Forget the walks of queues that are no longer served.
            if len(self.walks) >= len(self.order.served):
                still_served = self.walks.keys() & self.order.served
                self.walks = {name: self.walks[name] for name in still_served}
            # A random starting point spreads workers that start together across the tenants.
            walk = TenantWalk(
                after_tenant=self.random.randrange(-1, 2**16),
                mean_weight=self.default_weight,
                offset=self.random.random(),
            )
            self.walks[queue] = walk
        return walk

    def _claim_once(
        self, connection: Executor, queue: str, limit: int, *, first_takes_all: bool
    ) -> Claim:
        """Make one walk: claim from the tenants after the current position, and advance it."""
        walk = self.walks[queue]
        arguments: dict[str, Any] = {"queue": queue, "limit": limit, "lease": self.lease}
        # Fast path: with a single tenant there are no shares to compute.
        if walk.sole_tenant is not None:
            claim = claim_jobs_of_tenant(
                connection,
                **arguments,
                tenant_id=walk.sole_tenant,
                worker_id=self.worker_id,
                # With ``only_alone``, the statement takes nothing if another tenant has jobs.
                only_alone=limit <= _SMALL_CLAIM,
            )
            walk.advance(claim, self.random)
            self.next_due = claim.next_due
            if claim.jobs or not claim.is_truncated:
                return claim
            # Other tenants have work now.
        claim = claim_jobs(
            connection,
            **arguments,
            worker_id=self.worker_id,
            after_tenant=walk.after_tenant,
            carry=walk.carry,
            mean_weight=walk.mean_weight,
            offset=walk.offset,
            default_weight=self.default_weight,
            slot_use=self.describe_slot_use(),
            first_takes_all=first_takes_all,
        )
        if claim.is_truncated and claim.jobs:
            walk.jobs_since_site_turn += len(claim.jobs)
            walk.last_crowd_job_name = claim.jobs[-1].job_name
        walk.advance(claim, self.random)
        return claim
