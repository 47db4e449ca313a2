"""Fair queuing: claim jobs tenant by tenant, in a walk that each claim continues.

The tenants of a queue stand in a circle, ordered by their numbers. One claim *walks* over a
bounded part of it; a *round* is as many walks as it takes to pass all of them. The shares are
computed by sql/claim/claim_jobs.sql, which remembers nothing: this module keeps the position and
the rounding from one claim to the next. See docs/explanation/fairness.md.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta
from random import Random
from typing import Final

from ...store.claim import (
    Claim,
    ClaimedJob,
    claim_jobs,
    claim_jobs_of_tenant,
)
from ...store.execute import Executor, WorkerId
from .queue_order import QueueOrder

#: Tenants are numbered by a bigint, and the walk goes round in a circle.
_LOWEST_TENANT: Final = -(2**63)
_HIGHEST_TENANT: Final = 2**63 - 1
_TENANTS: Final = 2**64

#: Low-discrepancy sequence: multiples of the golden ratio fill [0, 1) more evenly than chance.
_GOLDEN: Final = (5**0.5 - 1) / 2

#: Walks of one queue without a job, each over `limit` tenants, before other queues get
#: their turn.
_MOST_WALKS: Final = 50


@dataclass(slots=True)
class TenantWalk:
    """Where the walk over a queue's tenants stands, and what it saw last.

    Attributes:
        after_tenant: the next walk begins behind it.
        mean_weight: of the tenants, as seen on the last round over all of them.
        offset: in [0, 1): where the rounding of the shares starts.
        carry: jobs that the tenant right behind ``after_tenant`` may still take.
        sole_tenant: the only tenant with work, if so.
        is_at_cap: the only tenant with work has a cap, and gave less than was asked for. The rest
            of its jobs wait until an attempt ends.
        has_caps: some tenant with work has a cap.
        has_come_round: ``mean_weight`` is of a whole round.
    """

    after_tenant: int
    mean_weight: float
    offset: float
    carry: int = 0
    sole_tenant: int | None = None
    is_at_cap: bool = False
    has_caps: bool = False
    _distance: int = 0
    _weights: float = 0.0
    _walks: int = 0
    has_come_round: bool = False

    def advance(self, claim: Claim, limit: int, random: Random) -> None:
        """Note where the walk of a claim of up to ``limit`` jobs ended, and what it saw."""
        begun = self.after_tenant
        # Nothing more is expected of a tenant of whom nothing could be taken.
        self.carry = claim.carry if claim.jobs else 0
        self.after_tenant = _before(claim.last_tenant) if self.carry else claim.last_tenant
        self.sole_tenant = claim.sole_tenant
        self.is_at_cap = claim.sole_tenant in claim.capped and len(claim.jobs) < limit
        self.has_caps = bool(claim.capped)
        if claim.mean_weight is not None:
            self._weights += claim.mean_weight
            self._walks += 1
        if claim.is_truncated:
            # More tenants follow. Passing on the fraction of a job that is left rounds their
            # shares as if one claim had seen all of them.
            self.offset = (self.offset + max(0.0, claim.reach)) % 1.0
            distance = (self.after_tenant - begun) % _TENANTS
            self._distance += distance if distance or self.carry else _TENANTS
        else:
            self.offset = (self.offset + _GOLDEN) % 1.0
        if self._walks and not self.has_come_round:
            self.mean_weight = self._weights / self._walks
        if self._distance >= _TENANTS:
            self._come_round(random)

    def _come_round(self, random: Random) -> None:
        # The mean stays the same on a round: else a tenant with light neighbours would get more
        # than one with heavy neighbours.
        if self._walks:
            self.mean_weight = self._weights / self._walks
            self.has_come_round = True
        self._distance, self._weights, self._walks = 0, 0.0, 0
        # So that the shares of other tenants are rounded up in the next round.
        self.offset = random.random()


def _before(tenant: int) -> int:
    return tenant - 1 if tenant > _LOWEST_TENANT else _HIGHEST_TENANT


@dataclass(slots=True, kw_only=True)
class TenantWalker:
    """Claims jobs from one queue at a time, fairly between its tenants.

    Args:
        order: which queue comes next.
        worker_id: of the worker.
        lease: how long an attempt lives without a renewal.
        default_weight: of tenants without a row.
        random: source of jitter; a seeded one in tests.
    """

    order: QueueOrder
    worker_id: WorkerId
    lease: timedelta
    default_weight: int
    random: Random
    walks: dict[str, TenantWalk] = field(default_factory=dict)

    def claim(
        self,
        connection: Executor,
        limit: int,
        room: Callable[[str], int] | None = None,
        *,
        is_hurried: Callable[[], bool] = lambda: False,
    ) -> list[ClaimedJob]:
        """Return up to ``limit`` claimed jobs of the first queue that has any.

        Empty only when every queue for which there is room is empty, paused, or at its caps,
        or was skipped because of ``is_hurried``.

        Args:
            connection: of the claimer.
            limit: most jobs.
            room: returns how many of a queue's jobs may be claimed, if that is not ``limit``.
            is_hurried: returns whether a place under a cap waits to be filled. Then no time is
                spent on queues that were just found empty.
        """
        for queue in self.order.candidates():
            most = limit if room is None else min(limit, room(queue))
            if most <= 0 or (self.order.was_empty(queue) and is_hurried()):
                continue
            jobs = self._claim_from(connection, queue, most)
            if jobs:
                self.order.charge(queue, len(jobs))
                if self.walks[queue].is_at_cap:
                    self.order.note_empty(queue)
                return jobs
            self.order.note_empty(queue)
        return []

    def note_room_under_caps(self) -> None:
        """Try the queues with capped tenants before the empty ones: an attempt of one has ended.

        All of them, or a tenant's jobs in one queue would starve those in another.
        """
        for queue, walk in self.walks.items():
            if walk.has_caps:
                self.order.note_refilled(queue)

    def _claim_from(self, connection: Executor, queue: str, limit: int) -> list[ClaimedJob]:
        """Walk once round the tenants by weight; if none could give a job, once more without.

        Locked and expired jobs count as work, so that the tenants with the largest shares may have
        nothing that can be taken, while a lighter one has.
        """
        walk = self.walks.get(queue)
        if walk is None:
            # A random start spreads workers that begin together over the tenants.
            walk = self.walks[queue] = TenantWalk(
                after_tenant=self.random.randrange(-1, 2**16),
                mean_weight=self.default_weight,
                offset=self.random.random(),
            )
        distance, has_room, first_takes_all = 0, False, False
        for _ in range(_MOST_WALKS):
            begun = walk.after_tenant
            claim = self._claim_once(
                connection, queue, limit, walk, first_takes_all=first_takes_all
            )
            if claim.jobs:
                return claim.jobs
            has_room = has_room or claim.has_room
            distance += (walk.after_tenant - begun) % _TENANTS or _TENANTS
            if claim.is_truncated and distance < _TENANTS:
                # It has not come round to where it began.
                continue
            if first_takes_all or not has_room:
                return []
            # Those with the largest parts have nothing that can be taken.
            distance, first_takes_all = 0, True
        if first_takes_all or not has_room:
            return []
        # Tenants have room, but every share was rounded to zero or could not be taken, and the
        # round is too long to finish: take any job rather than none.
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
        # Fast path: with one tenant there is nothing to share out.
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
            if claim.jobs or not claim.is_truncated:
                return claim
            # Others have work, too.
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
