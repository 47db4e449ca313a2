"""Divide a pool's slots among tenants and job names, for by_name.py. These are pure functions.

**A free slot goes to the job name that holds the fewest.** On a tie it goes to the name whose turn
is next, and then to the oldest job. The tenants' weights and the priorities come before that.

Prefetched jobs count by the slots that they keep busy, so a slot is one slow job or many fast
ones: see ``PoolLoad.jobs_per_slot``.

A ``NextJob`` is the first pending job of one tenant and name, and its ``room`` is how many more
jobs that tenant's cap allows, or None. A ``Pick`` tells the claim statement how many jobs to take
for a tenant, and with which names. A tenant's *need* is how far it is below its fair share.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from math import ceil
from random import Random

from ...store.by_name import NextJob, Pick
from ..capacity import PoolLoad

#: The jobs in flight, by tenant and name.
JobsInFlight = Mapping[tuple[int, str], int]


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
    in_flight: JobsInFlight,
    room: int,
    random: Random,
) -> list[Pick]:
    """Hand out the free slots one by one, and return picks for up to ``room`` jobs in all."""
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
    next_jobs: Sequence[NextJob], in_flight: JobsInFlight, room: int, random: Random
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
    in_flight: JobsInFlight,
    new_units: int,
    jobs_per_unit: Callable[[str], float],
) -> dict[int, float]:
    """Return how far each tenant is below its fair share, computed as claim_jobs.sql does.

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
