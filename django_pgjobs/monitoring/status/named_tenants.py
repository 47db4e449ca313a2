"""Find the tenants that problems mention by a hashed id, so that they can be shown by name.

If the project identifies a tenant by a string or a UUID (its *key*), its id is a hash of that: a
large number that means nothing to a reader. The caller looks up the name or key to show instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ...operations.tenant_names import find_hashed_ids
from ...parsing.tenants import may_be_hash
from .health import HealthData
from .problems import Problem


def find_hashed_tenants(problems: Sequence[Problem], health: HealthData | None) -> set[int]:
    """Return the hashed tenant ids that the problems mention.

    Only ids that are known to be tenants' count, because on a shard a job's id is just as large.
    """
    all_problems = [problem for cause in problems for problem in (cause, *cause.consequences)]
    tenants = {problem.tenant_id for problem in all_problems}
    tenants.update(find_hashed_ids(problem.name for problem in all_problems))
    if health is not None:
        tenants.update(_tenants_in_advice(health))
    text = " ".join(map(str, problems))
    return {tenant for tenant in tenants if may_be_hash(tenant) and str(tenant) in text}


def _tenants_in_advice(health: HealthData) -> Iterator[int]:
    """Yield the tenants that the advice on a late queue, long jobs or a hold may name."""
    yield from (run.tenant_id for run in health.backlog.runs)
    for blockers in health.backlog.blockers.values():
        yield from (job.tenant_id for job in blockers)
    for occupancy in health.occupancy.values():
        yield from (holder.tenant_id for holder in occupancy.holders)
        if occupancy.cap:
            yield occupancy.cap.tenant_id
