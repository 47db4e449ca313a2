"""Queries for whether bulk mail is waiting, and whether workers share a concurrency limit."""

from __future__ import annotations

from collections.abc import Collection

from .. import JobContext
from ..models import ActiveJob, JobWorker, Limit
from ..schema.mail_names import BULK_EMAIL_JOB


def has_bulk_mail(database: str, *, besides: int | None = None) -> bool:
    """Return whether any bulk mail is due or running, apart from the job ``besides``."""
    jobs = ActiveJob.objects.using(database).filter(
        job_name=BULK_EMAIL_JOB, status__in=["pending", "blocked", "running"]
    )
    if besides is not None:
        jobs = jobs.exclude(id=besides)
    return jobs.exists()


def shares_concurrency(context: JobContext, limit_names: Collection[str]) -> bool:
    """Return whether a job holds a concurrency permit that another worker may get next."""
    # Read the limits from the table, because an operator may have set a concurrency (``seats``)
    # that the code doesn't declare.
    limits = Limit.objects.using(context.database).filter(name__in=limit_names)
    if all(limit.seats is None for limit in limits):
        return False
    return JobWorker.objects.using(context.database).exclude(worker_id=context.worker_id).exists()
