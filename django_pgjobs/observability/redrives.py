"""What to know before a redrive: whether it would run the job, and whether it may repeat work."""

from __future__ import annotations

from typing import Final

from django.db import connections
from django.db.models.functions import Now
from django.utils.translation import gettext as _

from ..conf import get_settings
from ..definitions.arguments.payloads import ERASED
from ..exceptions import JobInterrupted, JobTimeout, LeaseLost, PoisonPill, ProcessDied
from ..models import ActiveJob, CompletedJob
from ..models.internal import JobDependency, JobKey
from ..models.jobs import BaseJob
from ..states import JobStatus
from ..store.gates.dependencies import find_unmet

#: After these errors, it is unknown how far the handler got.
_INTERRUPTIONS: Final = frozenset(
    f"{error.__module__}.{error.__qualname__}"
    for error in (JobInterrupted, JobTimeout, LeaseLost, PoisonPill, ProcessDied)
)


def warn_of_work(error_class: str | None, *, was_stopped: bool = False) -> str:
    """Warn if a handler was interrupted by this error, or stopped. Otherwise return nothing."""
    text = _("The handler may already have done its work. Check that before you redrive.")
    return text if was_stopped or error_class in _INTERRUPTIONS else ""


def advise_redrive(job: CompletedJob) -> str:
    """Say how to run a dead or cancelled job again, or why a redrive wouldn't."""
    if refusal := explain_refusal(job):
        return refusal
    if _is_interrupted_task(job):
        return _(
            "The Celery task was already running, and may have finished. Don't redrive it if its "
            "result is SUCCESS: the tasks that follow it would run twice."
        )
    # A redrive clears started_at, but not the claims.
    has_run = job.started_at is not None or (job.generation > 0 and job.claims > 0)
    warning = warn_of_work(
        job.error_class, was_stopped=job.status == JobStatus.CANCELLED and has_run
    )
    again = _("To run it again: manage.py pgjobs_redrive %(job)d") % {"job": job.pk}
    return " ".join(filter(None, (warning, _warn_of_fallback(job), _warn_of_time(job), again)))


def _warn_of_fallback(job: CompletedJob) -> str:
    """Warn if an ``after_failed`` job has started, and so may have done this job's work."""
    # A hook's dependency has a status.
    edges = JobDependency.objects.filter(parent_id=job.pk, wants="failure", status__isnull=True)
    ids = list(edges.values_list("job_id", flat=True)[:100])
    for model in (ActiveJob, CompletedJob) if ids else ():
        started = model.objects.filter(pk__in=ids, started_at__isnull=False)
        if fallback := started.values_list("pk", flat=True).first():
            text = _(
                "Job #%(job)d has run because this one failed. Check that before you redrive."
            )
            return text % {"job": fallback}
    return ""


def _warn_of_time(job: CompletedJob) -> str:
    """Warn if a redrive would start a job before its time. One with parents keeps its time."""
    early = CompletedJob.objects.filter(pk=job.pk, started_at__isnull=True, scheduled_at__gt=Now())
    if early.exists() and not JobDependency.objects.filter(job_id=job.pk).exists():
        return _("It was scheduled for later, but a redrive runs it now.")
    return ""


def _is_interrupted_task(job: CompletedJob) -> bool:
    """Return whether a running Celery task was cancelled, which doesn't stop its chain."""
    # A task that was revoked or had expired cancels its own job, with an error.
    if job.status != JobStatus.CANCELLED or job.locked_at is None or job.error_class:
        return False
    return CompletedJob.objects.filter(pk=job.pk, meta__has_key="celery").exists()


def explain_refusal(job: BaseJob) -> str:
    """Say why a redrive would leave a job alone. Otherwise return an empty string."""
    if CompletedJob.objects.filter(pk=job.pk, payload__has_key=ERASED).exists():
        return _("Its arguments were erased, so it can't be redriven.")
    if unmet := find_unmet(connections[get_settings().database], [job.pk]):
        (failed_id,) = unmet.values()
        text = _("A redrive would not run it, because its dependencies are still not met.")
        failed = CompletedJob.objects.filter(pk=failed_id or 0).exclude(payload__has_key=ERASED)
        if failed.exists():
            return f"{text} " + _("It comes back with job #%(job)d.") % {"job": failed_id}
        return f"{text} " + _("To run it anyway, enqueue it again.")
    if holder := _find_holder(job):
        text = _("Job #%(job)d holds its idempotency key, so it can't be redriven now.")
        return text % {"job": holder}
    return ""


def find_failed_parent(job: BaseJob) -> int | None:
    """Return the id of a job whose failure has cancelled this one, and still would."""
    if job.status != JobStatus.CANCELLED:
        return None
    failed = find_unmet(connections[get_settings().database], [job.pk])
    return next(iter(failed.values()), None)


def _find_holder(job: BaseJob) -> int | None:
    """Return the id of a duplicate that is unfinished, or has completed within its unique_for."""
    row = CompletedJob.objects.filter(pk=job.pk)
    # A job that was replaced after it had started regains its key with a redrive.
    keys = row.values_list("idempotency_key", "meta__former_key").first() or ()
    if not (key := next(filter(None, keys), None)):
        return None
    same = {"tenant_id": job.tenant_id, "job_name": job.job_name, "idempotency_key": str(key)}
    periods = JobKey.objects.filter(**same, expires_at__gt=Now())
    completed = CompletedJob.objects.filter(
        pk__in=list(periods.values_list("job_id", flat=True)), status=JobStatus.COMPLETED
    )
    unfinished = ActiveJob.objects.filter(**same)
    return (
        unfinished.values_list("pk", flat=True).first()
        or completed.values_list("pk", flat=True).first()
    )
