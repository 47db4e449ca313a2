"""Explain a successor: the job that was enqueued while one with its key was being cancelled.

The job that was being cancelled is its *predecessor*. A *hook* is a job's ``on_failure`` job.
"""

from __future__ import annotations

from ...models import ActiveJob, AuditEntry
from ...models.internal import JobDependency
from ...models.jobs import BaseJob, id_of_completing_job
from ...operations.actions.restart_forecasts import find_restarts
from ...states import JobStatus
from ...store.execute import JobId
from ...utils.translation import gettext as _


def describe_predecessor(job: BaseJob) -> list[str]:
    """Name the job that did the work, if this one was completed without running."""
    text = _(
        "It didn't need to run: job #%(job)d did the work despite its cancellation, and this is "
        "that job's result."
    )
    predecessor_id = id_of_completing_job(job)
    return [text % {"job": predecessor_id}] if predecessor_id else []


def describe_late_cancellation(job: BaseJob) -> list[str]:
    """Say if a job completed although it was asked to stop. A worker's role can't read that."""
    requests = AuditEntry.objects.filter(subject=str(job.pk), act="cancel jobs", jobs=1)
    during_attempt = requests.filter(acted_at__gt=job.locked_at or job.created_at)
    if job.status == JobStatus.COMPLETED and during_attempt.exists():
        return [_("It completed although it was asked to stop.")]
    return []


def warn_of_restart(job: BaseJob) -> list[str]:
    """Name the successor whose work a retry of this cancelled job would repeat, if any."""
    if job.status != JobStatus.CANCELLED:
        return []
    restart = find_restarts([job.pk]).get(JobId(job.pk))
    if restart is None:
        return []
    text = _(
        "Job #%(job)d has restarted the work of the cancelled job #%(old)d. A retry may repeat "
        "that work, and the jobs that follow it."
    )
    return [text % {"job": restart.successor_id, "old": restart.cancelled_id}]


def explain_wait_for_hook(job: ActiveJob, awaited: ActiveJob) -> str:
    """Explain that a job waits for the hook of an earlier job, or return an empty string."""
    # If the awaited job is a parent of this one, the wait is an ordinary dependency.
    parents = JobDependency.objects.values_list("parent_id", flat=True)
    if parents.filter(job_id=job.pk, parent_id=awaited.pk).exists():
        return ""
    predecessor_id = parents.filter(job_id=awaited.pk, wants="failure").first()
    if predecessor_id is None:
        return ""
    text = _(
        "Job #%(job)d restarts job #%(old)d. It is waiting for that job's "
        "on_failure hook, job #%(hook)d (%(name)s), which could otherwise undo the new work."
    )
    values = {"job": job.pk, "old": predecessor_id, "hook": awaited.pk, "name": awaited.job_name}
    return text % values
