"""Circuit breakers and retry budgets. ``finish/outcome_counter.py`` keeps their counts.

A *keyed* breaker has a separate state for each key, such as a tenant or a host. Its key can depend
on the job's arguments, so only the worker can check it, not the claim statement.
"""

from __future__ import annotations

from ...definitions.gates.key_arguments import gate_arguments
from ...schema.gate_names import BREAKER
from ...store.gates.breakers import check_breakers
from .interface import FinishContext, PendingClaim, PendingEnding, RecordedAttempt


def check_keyed_breakers(claim: PendingClaim) -> None:
    """Refuse the jobs whose key has an open breaker. The claim has checked the other breakers."""
    guarded_jobs = {}
    keyed_names = {}
    declared_names = {}
    for job in claim.jobs:
        definition = claim.declared.with_keyed_breaker.get(job.job_name)
        if definition and definition.breaker and not job.refused_by:
            arguments = gate_arguments(definition, job)
            job.breaker = definition.breaker.name_for(job.tenant_id, arguments)
            guarded_jobs[job.id] = job
            keyed_names[job.id] = job.breaker
            declared_names[job.id] = definition.breaker.name
    if not guarded_jobs:
        return
    for watched in check_breakers(claim.connection, keyed_names, declared_names):
        job = guarded_jobs[watched.id]
        job.is_watched = watched.is_watched
        job.is_probing_all = watched.is_probing_all
        if watched.is_open:
            claim.open_breakers.add(keyed_names[job.id])
        if watched.is_held:
            claim.refuse(job, f"{BREAKER}{job.breaker}")


def judge_failures(finish_context: FinishContext, endings: list[PendingEnding]) -> None:
    """Add to each ending the breaker that may excuse its failure, and its retry budget's delay."""
    for pending in endings:
        pending.ending = finish_context.outcome_counter.add_breaker_and_budget(
            pending.job, pending.ending
        )


def count_calls(finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
    """Count successes and failures for the jobs' breakers and budgets."""
    finish_context.outcome_counter.note(
        [
            (record.attempt.job, record.outcome)
            for record in recorded
            if not record.is_counted_for_breaker
        ]
    )
