"""Workflows: find out which claimed jobs have stored steps, before their handlers run."""

from __future__ import annotations

from ...store.claim.claiming import ClaimedJob
from ...store.steps.step_rows import find_jobs_with_steps
from .interface import PendingClaim


def note_workflows(claim: PendingClaim) -> None:
    """Set ``has_steps`` on the jobs whose earlier attempts have stored steps.

    The worker checks a replay against its stored steps, even if the handler calls none this time.

    So look the steps up now. Doing it once the handler has returned would make the success of any
    retried job wait for the database, and a timeout or a lost lease would then repeat its work.
    """
    replays = {
        job.id: job for job in claim.admitted if job.claims > 1 and _may_be_workflow(claim, job)
    }
    if replays:
        for job_id in find_jobs_with_steps(claim.connection, list(replays)):
            replays[job_id].has_steps = True


def _may_be_workflow(claim: PendingClaim, job: ClaimedJob) -> bool:
    definition = claim.declared.registry.peek(job.job_name)
    return definition is not None and definition.takes_context and definition.chunk is None
