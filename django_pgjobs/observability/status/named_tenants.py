"""The tenants that problems mention by a hashed id, so that their keys can be looked up."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ...parsing.tenants import may_be_hash
from ..tenant_names import hashes_in
from .health import HealthData
from .problems import Problem


def find_hashed_tenants(problems: Sequence[Problem], symptoms: HealthData | None) -> set[int]:
    """Return only ids that are known to be tenants': on a shard, a job's id is as large."""
    every = [one for problem in problems for one in (problem, *problem.consequences)]
    known = {problem.tenant_id for problem in every}
    known.update(hashes_in(problem.name for problem in every))
    if symptoms is not None:
        known.update(_tenants_in_advice(symptoms))
    text = " ".join(map(str, problems))
    return {tenant for tenant in known if may_be_hash(tenant) and str(tenant) in text}


def _tenants_in_advice(symptoms: HealthData) -> Iterator[int]:
    """Yield the tenants that the advice on a late queue, long jobs or a hold may name."""
    yield from (run.tenant_id for run in symptoms.backlog.runs)
    for blockers in symptoms.backlog.blockers.values():
        yield from (job.tenant_id for job in blockers)
    for occupancy in symptoms.occupancy.values():
        yield from (holder.tenant_id for holder in occupancy.holders)
        if occupancy.cap:
            yield occupancy.cap.tenant_id
