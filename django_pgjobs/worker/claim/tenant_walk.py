"""Fair queuing: claim jobs tenant by tenant, with each claim continuing where the last stopped.

A queue's tenants form a ring, ordered by ID. One claim *walks* a bounded part of the ring, and a
*round* is as many walks as it takes to pass every tenant. store/claim_jobs.sql computes the
shares but is stateless, so this module keeps the position and the rounding offset between claims.
See docs/internals/claiming.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import timedelta
from random import Random
from typing import Final

from ...store.claim import (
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
_TENANTS: Final = 2**64

#: Low-discrepancy sequence: multiples of the golden ratio fill [0, 1) more evenly than random.
_GOLDEN: Final = (5**0.5 - 1) / 2

#: Maximum number of walks that find no job in one queue before the other queues get their turn.
_MAX_WALKS: Final = 50


@dataclass(slots=True)
class TenantWalk:
    """The position of the walk over one queue's tenants, and what the last claim found.

    Attributes:
        after_tenant: The next walk starts after this tenant.
        mean_weight: The mean weight of the tenants in the last round.
        offset: Where the rounding of shares starts, in [0, 1).
        carry: Jobs that the tenant right after ``after_tenant`` may still take.
        sole_tenant: The only tenant with work, if there is just one.
        is_exhausted: The sole tenant had fewer jobs, or less room under its cap, than asked for.
        is_drained: The last claim left no pending job, not even a locked one.
        has_caps: Some tenant with work has a cap.
        has_full_round: ``mean_weight`` covers a full round.
    """

    after_tenant: int
    mean_weight: float
    offset: float
    carry: int = 0
    sole_tenant: int | None = None
    is_exhausted: bool = False
    is_drained: bool = False
    has_caps: bool = False
    _distance: int = 0
    _weights: float = 0.0
    _walks: int = 0
    has_full_round: bool = False

    def advance(self, claim: Claim, limit: int, random: Random) -> None:
        """Update the position after a claim of up to ``limit`` jobs."""
        start = self.after_tenant
        # A tenant that yielded no job has nothing to carry over.
        self.carry = claim.carry if claim.jobs else 0
        self.after_tenant = _before(claim.last_tenant) if self.carry else claim.last_tenant
        self.sole_tenant = claim.sole_tenant
        self.is_exhausted = claim.sole_tenant is not None and len(claim.jobs) < limit
        self.is_drained = claim.is_drained
        self.has_caps = bool(claim.capped)
        if claim.mean_weight is not None:
            self._weights += claim.mean_weight
            self._walks += 1
        if claim.is_truncated:
            # More tenants follow. Carrying over the leftover fraction of a job rounds their
            # shares as if a single claim had seen all of them.
            self.offset = (self.offset + max(0.0, claim.reach)) % 1.0
            distance = (self.after_tenant - start) % _TENANTS
            self._distance += distance if distance or self.carry else _TENANTS
        else:
            self.offset = (self.offset + _GOLDEN) % 1.0
        if self._walks and not self.has_full_round:
            self.mean_weight = self._weights / self._walks
        if self._distance >= _TENANTS:
            self._finish_round(random)

    def _finish_round(self, random: Random) -> None:
        # The mean stays fixed during a round. Otherwise a tenant with light neighbors would get
        # more than one with heavy neighbors.
        if self._walks:
            self.mean_weight = self._weights / self._walks
            self.has_full_round = True
        self._distance, self._weights, self._walks = 0, 0.0, 0
        # A new offset, so that different tenants have their shares rounded up in the next round.
        self.offset = random.random()


def _before(tenant: int) -> int:
    return tenant - 1 if tenant > _LOWEST_TENANT else _HIGHEST_TENANT


@dataclass(slots=True, kw_only=True)
class TenantWalker:
    """Claims from one queue at a time, in ``order``, sharing fairly between its tenants."""

    order: QueueOrder
    worker_id: WorkerId
    lease: timedelta
    default_weight: int
    random: Random
    walks: dict[str, TenantWalk] = field(default_factory=dict)
    #: ``Claim.next_due`` of the last single-tenant claim.
    next_due: timedelta | None = None

    def claim(
        self,
        connection: Executor,
        limit: int,
        room: Callable[[str], int] | None = None,
        *,
        is_hurried: Callable[[], bool] = lambda: False,
    ) -> list[ClaimedJob]:
        """Claim up to ``limit`` jobs, or ``room(queue)`` if less, from the first queue with any.

        The result is empty only if every queue with room is empty, paused, at its caps, or
        skipped. Recently empty queues are skipped while ``is_hurried`` returns True, which means
        that a capped tenant's slot is waiting to be refilled.
        """
        is_woken = bool(self.order.woken)
        for queue in self._queues_to_try(connection, is_hurried):
            size = limit if room is None else min(limit, room(queue))
            if size <= 0 or (self.order.was_empty(queue) and is_hurried()):
                continue
            jobs = self._claim_from(connection, queue, size)
            if jobs:
                self.order.charge(queue, len(jobs))
                walk = self.walks[queue]
                if walk.is_drained:
                    self.order.note_drained(queue)
                else:
                    self.order.expect_any()
                # A worker that found these jobs by polling gets no wake-up for the next ones.
                if walk.is_exhausted and (is_woken or walk.has_caps):
                    self.order.note_empty(queue)
                return jobs
            self.order.note_empty(queue)
        return []

    def note_room_under_caps(self) -> None:
        """Try queues with capped tenants before empty queues, because a slot has freed up.

        This covers all such queues, or a tenant's jobs in one would starve its jobs in another.
        """
        for queue in self.order.active & self.walks.keys():
            if self.walks[queue].has_caps:
                self.order.note_refilled(queue)

    def _queues_to_try(
        self, connection: Executor, is_hurried: Callable[[], bool]
    ) -> Iterator[str]:
        """Yield the queues that may have jobs. One statement rules out any number of others."""
        order = self.order
        lists_first = order.should_list
        if lists_first:
            order.note_listed(list_queues(connection))
        tried = order.candidates()
        if order.compares_priorities and len(tried) > 1:
            tried = order.by_priority(tried, read_next_priorities(connection, tried))
        yield from tried
        # The worker may go to sleep next, which it must not do on the word of an old list.
        if order.has_many and not (lists_first or is_hurried()):
            order.note_listed(list_queues(connection))
            if untried := order.active.difference(tried):
                yield from (queue for queue in order.candidates() if queue in untried)

    def _claim_from(self, connection: Executor, queue: str, limit: int) -> list[ClaimedJob]:
        """Make one round by weight. If that finds no job, make another that ignores the weights.

        Locked and expired jobs count as work, so the tenants with the largest shares may have
        nothing that can be claimed while a lighter tenant does.
        """
        walk = self.walks.get(queue)
        if walk is None:
            if len(self.walks) >= len(self.order.served):
                self.walks = {one: self.walks[one] for one in self.walks if one in self.order}
            # A random starting point spreads workers that start together across the tenants.
            walk = self.walks[queue] = TenantWalk(
                after_tenant=self.random.randrange(-1, 2**16),
                mean_weight=self.default_weight,
                offset=self.random.random(),
            )
        distance, has_room, first_takes_all = 0, False, False
        for _ in range(_MAX_WALKS):
            start = walk.after_tenant
            claim = self._claim_once(
                connection, queue, limit, walk, first_takes_all=first_takes_all
            )
            if claim.jobs:
                return claim.jobs
            has_room = has_room or claim.has_room
            distance += (walk.after_tenant - start) % _TENANTS or _TENANTS
            if claim.is_truncated and distance < _TENANTS:
                # The walk is not yet back where it started.
                continue
            if first_takes_all or not has_room:
                return []
            # The tenants with the largest shares have nothing that can be claimed.
            distance, first_takes_all = 0, True
        if first_takes_all or not has_room:
            return []
        # Tenants have room, but every share was rounded to zero or could not be claimed, and the
        # round is too long to finish. Take any job rather than none.
        return self._claim_once(connection, queue, limit, walk, first_takes_all=True).jobs

    def _claim_once(
        self,
        connection: Executor,
        queue: str,
        limit: int,
        walk: TenantWalk,
        *,
        first_takes_all: bool,
    ) -> Claim:
        # Fast path: with a single tenant there are no shares to compute.
        if walk.sole_tenant is not None:
            claim = claim_jobs_of_tenant(
                connection,
                queue=queue,
                tenant_id=walk.sole_tenant,
                worker_id=self.worker_id,
                limit=limit,
                lease=self.lease,
            )
            walk.advance(claim, limit, self.random)
            self.next_due = claim.next_due
            if claim.jobs or not claim.is_truncated:
                return claim
            # Other tenants have work now.
        claim = claim_jobs(
            connection,
            queue=queue,
            worker_id=self.worker_id,
            limit=limit,
            lease=self.lease,
            after_tenant=walk.after_tenant,
            carry=walk.carry,
            mean_weight=walk.mean_weight,
            offset=walk.offset,
            default_weight=self.default_weight,
            first_takes_all=first_takes_all,
        )
        walk.advance(claim, limit, self.random)
        return claim
