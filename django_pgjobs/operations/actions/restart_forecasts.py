"""Find the successors whose work a redrive would repeat.

If a job is enqueued while another with the same unique key is being cancelled, the new job is its
*successor*, and runs unless the old one, its *predecessor*, completes. A *restart* is a cancelled
job whose successor is unfinished or completed. Redriving that job, or one that was cancelled
because of it, would do the work twice.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final

from ...conf import get_connection
from ...models import ActiveJob, CompletedJob
from ...models.internal import JobDependency
from ...schema.job_meta import PREDECESSOR
from ...states import EndReason, JobStatus
from ...store.execute import JobId
from ...store.gates.dependencies import find_unmet
from .redrives import MAX_DEPENDENTS

#: How far to follow a chain of cancelled dependents, or of cancelled successors.
_MAX_LINKS: Final = 100

_UNSUCCESSFUL: Final = (JobStatus.DEAD, JobStatus.CANCELLED)

_PREDECESSOR_FIELD: Final = f"meta__{PREDECESSOR}"


@dataclass(frozen=True, slots=True)
class Restart:
    """A cancelled job, and the unfinished or completed successor that has taken over its work."""

    cancelled_id: int
    successor_id: int


def find_restarts(ids: Collection[int]) -> dict[JobId, Restart]:
    """Return the restart of each cancelled job, or of the job whose cancellation ended it."""
    restarts: dict[JobId, Restart] = {}
    # For each given job, the job to examine next. That starts as the job itself, and then follows
    # the causes of its cancellation back, until one has a successor.
    next_to_examine = {JobId(job_id): job_id for job_id in ids}
    for _ in range(_MAX_LINKS):
        if not next_to_examine:
            break
        successors = _find_live_successors(set(next_to_examine.values()))
        for job_id, examined_id in next_to_examine.items():
            if examined_id in successors:
                restarts[job_id] = Restart(examined_id, successors[examined_id])
        causes = _find_causes(set(next_to_examine.values()) - successors.keys())
        next_to_examine = {
            job_id: causes[examined]
            for job_id, examined in next_to_examine.items()
            if examined in causes
        }
    return restarts


def _find_causes(ids: set[int]) -> dict[int, int]:
    """Map cancelled jobs to the parent that ended them, or else to their predecessor."""
    cancelled = CompletedJob.objects.filter(pk__in=ids, status=JobStatus.CANCELLED)
    rows = cancelled.values_list("pk", "end_reason", "cause_id", _PREDECESSOR_FIELD)
    causes: dict[int, int] = {}
    with_failed_parent = []
    for job_id, end_reason, cause_id, predecessor in rows:
        if cause_id and end_reason in {EndReason.PARENT_FAILED, EndReason.CANCELLED}:
            causes[job_id] = cause_id
        elif predecessor:
            causes[job_id] = int(predecessor)
        if end_reason == EndReason.PARENT_FAILED:
            with_failed_parent.append(job_id)
    if with_failed_parent:
        # Where the cause is a batch, replace it with the member that failed.
        failed_parents = find_unmet(get_connection(), with_failed_parent, manual=True)
        causes |= {job_id: failed_id for job_id, failed_id in failed_parents.items() if failed_id}
    return causes


def _find_live_successors(ids: set[int]) -> dict[int, int]:
    """Map each job to its latest successor that is unfinished or completed.

    If a successor is dead or cancelled, this goes on to that one's successors.
    """
    live_successors: dict[int, int] = {}
    # For each job whose successors are read next, the given jobs that lead to it.
    given_ids_by_job = {job_id: {job_id} for job_id in ids}
    for _ in range(_MAX_LINKS):
        if not given_ids_by_job:
            break
        unsuccessful: defaultdict[int, set[int]] = defaultdict(set)
        for successor_id, status, predecessor_id in _list_successors(given_ids_by_job):
            if status in _UNSUCCESSFUL:
                unsuccessful[successor_id] |= given_ids_by_job[predecessor_id]
            else:
                live_successors |= dict.fromkeys(given_ids_by_job[predecessor_id], successor_id)
        given_ids_by_job = unsuccessful
    return live_successors


def _list_successors(ids: Collection[int]) -> Iterable[tuple[int, str, int]]:
    """Return the id, status and predecessor of each successor of these jobs, oldest first."""
    # A successor depends on its predecessor's failure, like a fallback. Only its meta, which names
    # the predecessor, tells it from other fallbacks.
    edges = JobDependency.objects.filter(parent_id__in=ids, wants="failure")
    waiting_ids = list(edges.values_list("job_id", flat=True)[:MAX_DEPENDENTS])
    successors = []
    for model in (ActiveJob, CompletedJob):
        jobs = model.objects.filter(pk__in=waiting_ids)
        for job_id, status, predecessor in jobs.values_list("pk", "status", _PREDECESSOR_FIELD):
            if predecessor and int(predecessor) in ids:
                successors.append((job_id, status, int(predecessor)))
    return sorted(successors)
