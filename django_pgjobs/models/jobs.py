"""Models of jobs, unfinished and finished, and of their attempts."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Self

from django.db import models
from django.db.models.expressions import RawSQL
from django.utils.translation import gettext_lazy as _

from ..fields import ComputedField, InstantField, JobStatusField
from ..states import WAITING, JobStatus, Outcome
from .manager import AliasManager

#: The expression of ``claim_order``, as the migration has it.
CLAIM_ORDER = (
    "(date_part('epoch', scheduled_at - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint "
    "- priority * priority_worth"
)


class JobQuerySet(models.QuerySet[Any]):
    """Filters for jobs, to be chained: ``pending().of_queue("email")``."""

    def waiting(self) -> Self:
        """Return the jobs whose time has not come."""
        return self.filter(status__in=sorted(WAITING))

    def pending(self) -> Self:
        """Return the jobs that may be claimed now."""
        return self.filter(status=JobStatus.PENDING)

    def running(self) -> Self:
        """Return the jobs that a worker runs."""
        return self.filter(status=JobStatus.RUNNING)

    def of_queue(self, queue_name: str) -> Self:
        """Return the jobs of one queue."""
        return self.filter(queue_name=queue_name)

    def of_job(self, job_name: str) -> Self:
        """Return the jobs of one definition."""
        return self.filter(job_name=job_name)

    def of_tenant(self, tenant_id: int) -> Self:
        """Return the jobs of one tenant."""
        return self.filter(tenant_id=tenant_id)

    def history_of(self, job_id: int) -> JobHistory | None:
        """Return a job, unfinished or finished, with every attempt; None if nothing is left of it.

        The attempts are read last, so that none is missing that the job's row counts.
        """
        job = find_job(job_id)
        attempts = list(JobAttempt.objects.filter(job_id=job_id).order_by("claim"))
        if job is None and not attempts:
            return None
        if job is not None and job.status in _ATTEMPTS_WITHOUT_ROW:
            ended = {attempt.claim for attempt in attempts}
            attempts += [] if job.claims in ended else [_last_attempt(job)]
        return JobHistory(job, attempts)


JobManager = AliasManager.from_queryset(JobQuerySet)


class BaseJob(models.Model):
    """The columns that unfinished and finished jobs have in common."""

    id = models.BigIntegerField(_("id"), primary_key=True, editable=False)
    tenant_id = models.BigIntegerField(_("tenant"), default=0, help_text=_("0 for none."))
    job_name = models.TextField(_("job"))
    queue_name = models.TextField(_("queue"), default="default")
    priority = models.SmallIntegerField(_("priority"), default=0)
    status = JobStatusField(_("status"))
    payload = models.JSONField(_("payload"), default=dict)
    payload_version = models.SmallIntegerField(_("payload version"), default=1)
    created_at = InstantField(_("created at"))
    scheduled_at = InstantField(_("scheduled at"))
    expires_at = InstantField(_("expires at"), null=True)
    started_at = InstantField(
        _("started at"), null=True, help_text=_("Start of the first attempt.")
    )
    attempt = models.IntegerField(_("attempt"), default=0)
    max_attempts = models.IntegerField(_("max attempts"), default=3)
    claims = models.IntegerField(
        _("claims"), default=0, help_text=_("Every claim ever made of this job.")
    )
    generation = models.IntegerField(
        _("generation"), default=0, help_text=_("Grows with each redrive.")
    )
    locked_by = models.TextField(_("worker"), null=True)
    locked_at = InstantField(_("locked at"), null=True, help_text=_("Start of the last attempt."))
    fence_token = models.BigIntegerField(_("fence token"), null=True)
    idempotency_key = models.TextField(_("idempotency key"), null=True)
    group_key = models.TextField(_("group key"), null=True)
    batch_id = models.BigIntegerField(_("batch"), null=True)
    meta = models.JSONField(_("meta"), null=True)

    class Meta:
        abstract = True

    def __str__(self) -> str:
        return f"{self.job_name} {self.pk}"


class ActiveJob(BaseJob):
    """A job that is not finished."""

    priority_worth = models.BigIntegerField(
        _("priority worth"),
        default=2**46,
        help_text=_("What a step of priority is worth, in milliseconds of waiting."),
    )
    claim_order = ComputedField(
        verbose_name=_("claim order"),
        expression=RawSQL(CLAIM_ORDER, ()),  # noqa: S611 - a constant
        output_field=models.BigIntegerField(),
        db_persist=True,
    )
    epoch = models.BigIntegerField(_("epoch"))
    lease_expires = InstantField(_("lease expires"), null=True)
    losses = models.SmallIntegerField(
        _("losses"),
        default=0,
        help_text=_("Processes lost with it, since an attempt last ended in order."),
    )
    cancel_requested = models.BooleanField(_("cancel requested"), default=False)
    cancel_reason = models.TextField(_("cancel reason"), null=True)
    progress = models.JSONField(_("progress"), null=True)
    is_probe = models.BooleanField(_("is a probe"), default=False)
    held_by = models.TextField(_("held by"), null=True, db_collation="C")
    held_cost = models.IntegerField(_("held cost"), null=True)

    objects = JobManager()

    class Meta:
        db_table = "jobs_active"
        verbose_name = _("active job")
        verbose_name_plural = _("active jobs")
        permissions = (
            ("cancel_job", _("Can cancel jobs")),
            ("redrive_job", _("Can redrive dead and cancelled jobs")),
            ("reschedule_job", _("Can reschedule jobs and change their priority")),
            ("clone_job", _("Can enqueue clones of jobs")),
            ("purge_job", _("Can delete jobs for good")),
            ("erase_job", _("Can erase personal data of jobs")),
            ("view_payload", _("Can see payloads and results")),
        )


class CompletedJob(BaseJob):
    """A job that is finished: completed, dead or cancelled. Partitioned by day."""

    completed_at = InstantField(_("completed at"))
    error_class = models.TextField(_("error class"), null=True)
    error_message = models.TextField(_("error message"), null=True)
    fingerprint = models.TextField(_("fingerprint"), null=True)
    result = models.JSONField(_("result"), null=True)
    log = models.TextField(_("log"), null=True)

    objects = JobManager()

    class Meta:
        db_table = "jobs_completed"
        verbose_name = _("finished job")
        verbose_name_plural = _("finished jobs")


class JobAttempt(models.Model):
    """An attempt that did not succeed. Partitioned by day.

    The declared key is a stand-in: the table's own is (job_id, claim, finished_at).
    """

    fence_token = models.BigIntegerField(_("fence token"), primary_key=True)
    job_id = models.BigIntegerField(_("job id"))
    tenant_id = models.BigIntegerField(_("tenant"))
    claim = models.IntegerField(_("claim"))
    generation = models.IntegerField(_("generation"))
    attempt = models.IntegerField(_("attempt"))
    job_name = models.TextField(_("job"))
    queue_name = models.TextField(_("queue"))
    worker_id = models.TextField(_("worker"))
    started_at = InstantField(_("started at"))
    finished_at = InstantField(_("finished at"))
    outcome = models.TextField(_("outcome"), choices=Outcome.choices)
    error_class = models.TextField(_("error class"), null=True)
    error_message = models.TextField(_("error message"), null=True)
    traceback = models.TextField(_("traceback"), null=True)
    fingerprint = models.TextField(_("fingerprint"), null=True)
    release = models.TextField(_("release"), default="", blank=True)
    log = models.TextField(_("log"), null=True)

    objects = AliasManager()

    class Meta:
        db_table = "job_attempts"
        verbose_name = _("attempt")
        verbose_name_plural = _("attempts")
        permissions = (("mute_error", _("Can mute kinds of errors")),)

    def __str__(self) -> str:
        return f"claim {self.claim} of {self.job_name} {self.job_id}"

    @property
    def duration(self) -> timedelta | None:
        """How long it took, from its claim to the record of its end; None while it runs."""
        finished_at: datetime | None = self.finished_at
        return None if finished_at is None else finished_at - self.started_at


@dataclass(frozen=True, slots=True)
class JobHistory:
    """A job with all its attempts.

    Attributes:
        job: an ActiveJob or a CompletedJob; None when its retention is over.
        attempts: every attempt, oldest first. A running or successful one has no row of its own:
            it is made from the job's row.
    """

    job: Any
    attempts: list[JobAttempt]


#: Statuses whose last attempt is the job's own row.
_ATTEMPTS_WITHOUT_ROW = frozenset({JobStatus.RUNNING, JobStatus.COMPLETED})


def find_job(job_id: int, *, without: Iterable[str] = ()) -> Any:
    """Return a job, unfinished or finished; None if there is none.

    Args:
        job_id: of the job.
        without: fields to leave unread.
    """
    tables = {model: model.objects.defer(*without) for model in (ActiveJob, CompletedJob)}
    return find_among(tables, job_id)


def find_among(tables: Mapping[Any, models.QuerySet[Any]], job_id: int) -> Any:
    """Look up a job by id in querysets of the two tables, keyed by model; None if absent."""
    # ActiveJob twice: a job may move from one table to the other between two queries.
    for model in (ActiveJob, CompletedJob, ActiveJob):
        job = with_id(tables[model], job_id).first() if model in tables else None
        if job is not None:
            return job
    return None


def with_id(jobs: models.QuerySet[Any], job_id: int) -> models.QuerySet[Any]:
    """Filter by id, with partition pruning where the jobs are finished ones."""
    jobs = jobs.filter(pk=job_id)
    if not issubclass(jobs.model, CompletedJob):
        return jobs
    return jobs.filter(completed_at=RawSQL("end_of_job(CAST(%s AS bigint))", [job_id]))


def find_error(job: Any) -> str | None:
    """Return the message of the last error of a job that has not succeeded, since its redrive."""
    if isinstance(job, CompletedJob):
        return job.error_message or job.error_class
    if job.claims == int(job.status == JobStatus.RUNNING):
        return None  # No attempt has ended.
    failures = JobAttempt.objects.filter(
        job_id=job.id, generation=job.generation, error_class__isnull=False
    )
    last = failures.order_by("-claim").only("error_message", "error_class").first()
    return last and (last.error_message or last.error_class)


def _last_attempt(job: Any) -> JobAttempt:
    finished_at: Any = job.completed_at if job.status == JobStatus.COMPLETED else None
    return JobAttempt(
        fence_token=job.fence_token,
        job_id=job.id,
        tenant_id=job.tenant_id,
        claim=job.claims,
        generation=job.generation,
        attempt=job.attempt,
        job_name=job.job_name,
        queue_name=job.queue_name,
        worker_id=job.locked_by,
        started_at=job.locked_at,
        finished_at=finished_at,
        outcome=job.status,
        log=getattr(job, "log", None),
    )
