"""Fairness between job names: divide a pool's room among the fronts of one queue. Does no I/O."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from random import Random

from ...store.bypass import Front, Pick
from ...store.claim import ClaimedJob


class NameShares:
    """Decides which tenants and names get ``room``, given the jobs that are ``in_flight``."""

    def __init__(
        self, fronts: Iterable[Front], in_flight: Iterable[ClaimedJob], room: int, random: Random
    ) -> None:
        self._room = room
        self._random = random
        self._fronts = defaultdict[int, list[Front]](list)
        for front in sorted(fronts, key=lambda one: one.claim_order):
            self._fronts[front.tenant_id].append(front)
        self._held = defaultdict[int, Counter[str]](Counter)
        for job in in_flight:
            self._held[job.tenant_id][job.job_name] += 1

    @property
    def has_starved_name(self) -> bool:
        """Whether some name waits behind another, and has less than its share."""
        return any(self._overtake(tenant, self._room) for tenant in self._fronts)

    def divide(self, *, overtakes: bool) -> list[Pick]:
        """Give each tenant's quota to its most urgent jobs, unless a starved name overtakes."""
        return [
            (overtakes and self._overtake(tenant, quota))
            or Pick(tenant, [front.job_name for front in self._fronts[tenant]], quota)
            for tenant, quota in self._draw_quotas().items()
        ]

    def pick_one(self, names: set[str]) -> list[Pick]:
        """Pick one job with one of these names, for any tenant."""
        fronts = [front for tenant in self._fronts for front in self._contenders(tenant)]
        if not (named := [front for front in fronts if front.job_name in names]):
            return []
        (front,) = self._random.choices(named, [one.weight for one in named])
        return [Pick(front.tenant_id, [front.job_name], 1, front.priority)]

    def _draw_quotas(self) -> Counter[int]:
        """Divide the room by max-min fairness, as claim_jobs does, and round at random."""
        weights = {tenant: fronts[0].weight for tenant, fronts in self._fronts.items()}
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
        front = min(behind, key=lambda one: (held[one.job_name], self._random.random()))
        jobs = min(quota, share - held[front.job_name])
        return Pick(tenant, [front.job_name], jobs, front.priority) if jobs > 0 else None

    def _contenders(self, tenant: int) -> Iterator[Front]:
        """Yield the tenant's fronts that are not behind a higher priority, most urgent first."""
        highest = self._fronts[tenant][0].priority
        for front in self._fronts[tenant]:
            if front.priority >= highest:
                highest = front.priority
                yield front
