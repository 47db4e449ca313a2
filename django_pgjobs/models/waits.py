"""Queries for the waits that workflows are suspended at."""

from __future__ import annotations

from typing import Any

from django.db.models import Case, OuterRef, Q, QuerySet, Subquery, Value, When
from django.db.models.lookups import IsNull

from ..states import JobStatus
from .jobs import ActiveJob
from .steps import JobStep


def current_waits(**lookups: Any) -> QuerySet[JobStep]:
    """Return the matching steps that their jobs are suspended at. See sql/fragments/waits.sql."""
    job = ActiveJob.objects.filter(pk=OuterRef("job_id"), status=JobStatus.RETRYABLE)
    steps = JobStep.objects.filter(finished_at=None, claim=Subquery(job.values("claims")[:1]))
    return steps.filter(**lookups)


def is_waiting() -> Q:
    """Return the condition that a job is suspended at a wait."""
    # Unlike EXISTS, this is never planned as a scan of all steps.
    wait = Subquery(current_waits(job_id=OuterRef("pk")).values("job_id")[:1])
    return Q(IsNull(wait, False))


def steps_with_status(job_id: int) -> QuerySet[Any]:
    """Return a job's steps in order, each with the ``status`` that ``StepState`` describes."""
    status = Case(
        When(error__isnull=False, then=Value("failed")),
        When(timed_out=True, then=Value("timed_out")),
        When(finished_at__isnull=False, then=Value("finished")),
        When(name__in=current_waits(job_id=job_id).values("name"), then=Value("waiting")),
        default=Value("unfinished"),
    )
    steps: QuerySet[Any] = JobStep.objects.filter(job_id=job_id).annotate(status=status)
    return steps.order_by("position")
