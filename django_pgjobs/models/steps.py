"""Models of a job's cursor, steps and messages. See schema/tables/steps.sql."""

from __future__ import annotations

from typing import Any, Final

from django.db import models
from django.db.models import Case, OuterRef, Q, QuerySet, Subquery, Value, When
from django.db.models.lookups import IsNull

from ..fields import InstantField, tenant_id_field
from ..states import JobStatus
from ..utils.translation import gettext_lazy as _
from .internal import InternalModel
from .jobs import ActiveJob
from .manager import JobDatabaseManager


class JobStep(InternalModel):
    """A step or a wait. ``kind`` is step, sleep, receive, job, batch or patch."""

    pk = models.CompositePrimaryKey("job_id", "name")
    job_id = models.BigIntegerField()
    tenant_id = tenant_id_field()
    started_at = InstantField()
    finished_at = InstantField(null=True)
    deadline = InstantField(null=True)
    awaited_id = models.BigIntegerField(null=True)
    position = models.IntegerField()
    claim = models.IntegerField()
    timed_out = models.BooleanField(db_default=False)
    is_watched = models.BooleanField(db_default=False)
    name = models.TextField()
    kind = models.TextField()
    result = models.TextField(null=True)
    error = models.TextField(null=True)
    retries = models.IntegerField(null=True)
    topics = models.JSONField(null=True)
    message = models.TextField(null=True)
    unreached_at = InstantField(null=True)
    started_generation = models.IntegerField(null=True)
    fatal_claim = models.IntegerField(null=True)
    stopped_early = models.BooleanField(null=True)
    is_unstorable = models.BooleanField(null=True)
    replayed_as = models.TextField(null=True)
    is_parallel = models.BooleanField(null=True)
    saw_cancellation = models.BooleanField(null=True)
    unsuccessful = models.JSONField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_steps"


class JobMessage(InternalModel):
    """A message to a job. One without a payload records that its wait timed out."""

    pk = models.CompositePrimaryKey("job_id", "name")
    job_id = models.BigIntegerField()
    tenant_id = tenant_id_field()
    sent_at = InstantField()
    is_new = models.BooleanField()
    name = models.TextField()
    payload = models.TextField(null=True)
    topic = models.TextField(null=True)
    key = models.TextField(null=True)
    position = models.IntegerField(null=True)
    is_sent_to_dead = models.BooleanField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_messages"


#: The columns that hold values, which may be encrypted.
VALUE_COLUMNS: Final[list[tuple[type[Any], str]]] = [
    (JobStep, "result"),
    (JobStep, "error"),
    (JobMessage, "payload"),
]


class JobCursor(models.Model):
    """The checkpoint that a job's handler saved last."""

    job_id = models.BigIntegerField(_("job id"), primary_key=True)
    fence_token = models.BigIntegerField(_("fence token"))
    cursor = models.JSONField(_("cursor"), null=True)
    after_step = models.IntegerField(null=True)
    saved_at = models.DateTimeField(null=True)
    key_order = models.TextField(null=True)

    objects = JobDatabaseManager()

    class Meta:
        db_table = "job_cursors"
        verbose_name = _("cursor")
        verbose_name_plural = _("cursors")

    def __str__(self) -> str:
        return f"cursor of job {self.pk}"


def current_waits(**lookups: Any) -> QuerySet[JobStep]:
    """Return the matching steps that their jobs are suspended at. See fragments/waits.sql."""
    # A suspended job has the status RETRYABLE. It is suspended at the unfinished steps that its
    # latest claim has reached.
    job = ActiveJob.objects.filter(pk=OuterRef("job_id"), status=JobStatus.RETRYABLE)
    steps = JobStep.objects.filter(finished_at=None, claim=Subquery(job.values("claims")[:1]))
    return steps.filter(**lookups)


def is_unfinished() -> Q:
    """Return a filter for the steps whose function the next attempt would call."""
    return Q(kind="step") & (Q(result__isnull=True) | Q(stopped_early=True))


def unreached_steps() -> QuerySet[JobStep]:
    """Return the unfinished steps that their handlers have returned without reaching."""
    # In the rows of older releases, a finished step may have the mark too.
    return JobStep.objects.filter(is_unfinished(), unreached_at__isnull=False)


def is_waiting(**lookups: Any) -> Q:
    """Return a filter for the jobs that are suspended at a matching wait."""
    # Unlike EXISTS, this is never planned as a scan of all steps.
    wait = Subquery(current_waits(job_id=OuterRef("pk"), **lookups).values("job_id")[:1])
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
