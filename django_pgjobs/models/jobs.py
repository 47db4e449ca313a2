"""Models of jobs, unfinished and finished, and of their attempts.

``schema/tables/jobs.sql`` explains the columns in full.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, ClassVar, Protocol, Self, cast

from django.db import models
from django.db.models.expressions import RawSQL

from ..adapters.task_objects import (
    Task,
    explain_other_backend,
    is_task,
    possible_job_names,
    runs_as_job,
)
from ..fields import ComputedField, InstantField, JobStatusField, tenant_id_field
from ..parsing.tenants import Tenant
from ..states import WAITING, EndReason, JobStatus, Outcome
from ..utils.translation import gettext_lazy as _
from .manager import JobDatabaseManager, M

#: The expression behind ``claim_order``, exactly as in the migration.
CLAIM_ORDER = (
    "(date_part('epoch', scheduled_at - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint "
    "- priority * priority_worth"
)


class _Job(Protocol):
    """A function that is declared with ``@job``, whose class is in a higher layer."""

    @property
    def definition(self) -> Any: ...


class JobQuerySet(models.QuerySet[M]):
    """Chainable filters for jobs, for example ``pending().of_queue("email")``."""

    # The app replaces it with ``registry.stored_names``, which is in a higher layer.
    _stored_names: ClassVar[Callable[[str], Iterable[str]]] = staticmethod(lambda name: [name])

    def waiting(self) -> Self:
        """Return the jobs that are not due yet."""
        return self.filter(status__in=sorted(WAITING))

    def pending(self) -> Self:
        """Return the jobs that are ready to be claimed."""
        return self.filter(status=JobStatus.PENDING)

    def running(self) -> Self:
        """Return the jobs that are running."""
        return self.filter(status=JobStatus.RUNNING)

    def of_queue(self, queue_name: str) -> Self:
        """Return the jobs of one queue."""
        return self.filter(queue_name=queue_name)

    def of_job(self, job_name: str | _Job | Task) -> Self:
        """Return the jobs of a ``@job``, a task or a full name. A former name selects only itself.

        Raises:
            TypeError: the function is not a job, or the task has another backend.
        """
        if is_task(job_name):
            if not runs_as_job(job_name):
                raise TypeError(explain_other_backend(job_name))
            return self.filter(job_name__in=possible_job_names(job_name))
        if definition := getattr(job_name, "definition", None):
            return self.filter(job_name__in=definition.names)
        if callable(job_name) or hasattr(job_name, "enqueue"):
            raise TypeError(f"{job_name!r} is not declared with @job. Pass the job's name.")
        return self.filter(job_name__in=JobQuerySet._stored_names(cast(str, job_name)))

    def of_tenant(self, tenant_id: Tenant) -> Self:
        """Return the jobs of one tenant."""
        return self.filter(tenant_id=tenant_id)

    def history_of(self, job_id: int) -> JobHistory | None:
        """Return a job and all its attempts, or None if neither the job nor an attempt exists.

        The attempts are read last, so they include every attempt that the job's row counts.
        """
        job = find_job(job_id)
        rows = _recorded_attempts(job) if job else JobAttempt.objects.filter(job_id=job_id)
        attempts = list(rows.order_by("claim"))
        if job is None and not attempts:
            return None
        if job is not None and job.status in _ATTEMPTS_WITHOUT_ROW:
            recorded_claims = {attempt.claim for attempt in attempts}
            if job.claims not in recorded_claims:
                attempts.append(_last_attempt(job))
        return JobHistory(job, attempts)


if TYPE_CHECKING:

    class JobManager(JobQuerySet[M], JobDatabaseManager[M]):
        """Has the methods of both, because pyright can't follow ``from_queryset()``."""

        def __get__(self, instance: None, owner: type[Any]) -> Self: ...  # type: ignore[override]

else:
    JobManager = JobDatabaseManager.from_queryset(JobQuerySet)


class BaseJob(models.Model):
    """The columns that unfinished and finished jobs have in common."""

    id = models.BigIntegerField(_("id"), primary_key=True, editable=False)
    tenant_id = tenant_id_field(_("tenant"), default=0, help_text=_("0 means no tenant."))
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
        _("claims"), default=0, help_text=_("How many times a worker has claimed this job.")
    )
    generation = models.IntegerField(
        _("generation"), default=0, help_text=_("Increases with each redrive.")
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
        _("priority step"),
        # Two thousand years, so that waiting never outweighs a higher priority.
        default=2**46,
        help_text=_("The wait time, in milliseconds, that equals one priority level."),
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
        _("lost attempts"),
        default=0,
        help_text=_("Processes that died while running this job since its last recorded outcome."),
    )
    cancel_requested = models.BooleanField(_("cancel requested"), default=False)
    cancel_reason = models.TextField(_("cancel reason"), null=True)
    # The end_reason and cause_id that the history gets when the cancellation takes effect.
    cancel_end_reason = models.TextField(editable=False, null=True)
    cancel_cause_id = models.BigIntegerField(editable=False, null=True)
    progress = models.JSONField(_("progress"), null=True)
    # When the count in ``progress`` last changed.
    advanced_at = models.DateTimeField(editable=False, null=True)
    # The count from which the attempt's speed is measured, and when it was stored.
    baseline = models.FloatField(editable=False, null=True)
    baseline_at = models.DateTimeField(editable=False, null=True)
    is_probe = models.BooleanField(_("is a probe"), default=False)
    held_by = models.TextField(_("blocked by"), null=True, db_collation="C")
    held_cost = models.IntegerField(_("permits needed"), null=True)
    # Until this time, the worker keeps the handler's stack and log up to date in ``inspection``.
    inspect_until = models.DateTimeField(editable=False, null=True)
    inspection = models.JSONField(editable=False, null=True)

    objects: ClassVar[JobManager[Self]] = JobManager()

    class Meta:
        db_table = "jobs_active"
        verbose_name = _("active job")
        verbose_name_plural = _("active jobs")
        permissions = (
            ("cancel_job", _("Can cancel jobs")),
            ("redrive_job", _("Can redrive dead and cancelled jobs")),
            ("reschedule_job", _("Can reschedule jobs and change their priority")),
            ("clone_job", _("Can clone jobs")),
            ("enqueue_job", _("Can enqueue any job with any arguments")),
            ("move_job", _("Can move jobs to another queue or job name")),
            ("message_job", _("Can send messages to jobs")),
            ("purge_job", _("Can permanently delete jobs")),
            ("erase_job", _("Can erase personal data from jobs")),
            ("view_payload", _("Can view payloads and results")),
        )


class CompletedJob(BaseJob):
    """A job that is finished: completed, dead or cancelled. Partitioned by day."""

    completed_at = InstantField(_("completed at"))
    error_class = models.TextField(_("error class"), null=True)
    error_message = models.TextField(_("error message"), null=True)
    fingerprint = models.TextField(_("fingerprint"), null=True)
    result = models.JSONField(_("result"), null=True)
    log = models.TextField(_("log"), null=True)
    # Why it ended as it did (an ``EndReason``), and the job or batch that caused that.
    end_reason = models.TextField(editable=False, null=True)
    cause_id = models.BigIntegerField(editable=False, null=True)
    # The gate that blocked the job when it expired.
    cause_gate = models.TextField(editable=False, null=True)

    objects: ClassVar[JobManager[Self]] = JobManager()

    class Meta:
        db_table = "jobs_completed"
        verbose_name = _("finished job")
        verbose_name_plural = _("finished jobs")


def id_of_completing_job(job: models.Model) -> int | None:
    """Return the id of the job that did this job's work, if this one completed without running."""
    if isinstance(job, CompletedJob) and job.status == JobStatus.COMPLETED:
        return job.cause_id if job.end_reason == EndReason.UNNEEDED else None
    return None


class JobAttempt(models.Model):
    """An attempt that did not succeed. Partitioned by day.

    The model's primary key is a stand-in. The table's real key is (job_id, claim, finished_at).
    """

    fence_token = models.BigIntegerField(_("fence token"), primary_key=True)
    job_id = models.BigIntegerField(_("job id"))
    tenant_id = tenant_id_field(_("tenant"))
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

    objects = JobDatabaseManager()

    class Meta:
        db_table = "job_attempts"
        verbose_name = _("attempt")
        verbose_name_plural = _("attempts")
        permissions = (("mute_error", _("Can mute error groups")),)

    def __str__(self) -> str:
        return f"claim {self.claim} of {self.job_name} {self.job_id}"

    @property
    def duration(self) -> timedelta | None:
        """The time from the claim until the outcome was recorded; None while it is running."""
        finished_at: datetime | None = self.finished_at
        return None if finished_at is None else finished_at - self.started_at


@dataclass(frozen=True, slots=True)
class JobHistory:
    """A job with all its attempts.

    Attributes:
        job: an ActiveJob or a CompletedJob; None if the job is past its retention period.
        attempts: every attempt, oldest first. A running or successful attempt has no row of its
            own, so it is built from the job's row.
    """

    job: ActiveJob | CompletedJob | None
    attempts: list[JobAttempt]


#: In these statuses, the last attempt is recorded only in the job's own row.
_ATTEMPTS_WITHOUT_ROW = frozenset({JobStatus.RUNNING, JobStatus.COMPLETED})


def find_job(job_id: int, *, without: Iterable[str] = ()) -> ActiveJob | CompletedJob | None:
    """Return an unfinished or finished job, or None. The fields in ``without`` are deferred."""
    tables = {model: model.objects.defer(*without) for model in (ActiveJob, CompletedJob)}
    return find_job_in(tables, job_id)


def find_job_in(
    tables: Mapping[Any, models.QuerySet[Any]], job_id: int
) -> ActiveJob | CompletedJob | None:
    """Look up a job by id in querysets of the two tables, keyed by model; None if absent."""
    for model, bounds in _places_to_look(job_id):
        if model not in tables:
            continue
        job: ActiveJob | CompletedJob | None = tables[model].filter(pk=job_id, **bounds).first()
        if job:
            return job
    return None


def _places_to_look(job_id: int) -> Iterator[tuple[type[BaseJob], dict[str, datetime]]]:
    """Yield the tables that may have a job, with time bounds that select its partition."""
    yield ActiveJob, {}
    # Most lookups are for jobs that just finished, and this saves them a round trip.
    today = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
    yield CompletedJob, {"completed_at__gte": today, "completed_at__lt": today + timedelta(1)}
    search = "SELECT id, completed_at FROM pgjobs_find_finished(ARRAY[%s::bigint])"
    fits_bigint = abs(int(job_id)) <= models.BigIntegerField.MAX_BIGINT
    if fits_bigint:
        for job in CompletedJob.objects.raw(search, [job_id]):
            yield CompletedJob, {"completed_at": job.completed_at}
            # If that missed, the row has moved to another partition meanwhile.
            yield CompletedJob, {}
    # The job may have been redriven between the queries.
    yield ActiveJob, {}


def _recorded_attempts(*jobs: ActiveJob | CompletedJob) -> models.QuerySet[JobAttempt]:
    """Return the jobs' rows in ``job_attempts``.

    Only the partitions of the jobs' lifetimes are read, unless some attempts are missing there.
    The times come from the server's clock, which may have been set back in between.
    """
    anywhere = JobAttempt.objects.filter(job_id__in=[job.id for job in jobs])
    in_lifetime = anywhere.filter(finished_at__gte=min(job.created_at for job in jobs))
    ends = [job.completed_at for job in jobs if isinstance(job, CompletedJob)]
    are_all_finished = len(ends) == len(jobs)
    if are_all_finished:
        in_lifetime = in_lifetime.filter(finished_at__lte=max(ends))
    counts = [_count_recorded(job) for job in jobs]
    expected = sum(counts)
    if not expected:
        return in_lifetime
    # Ignore later claims. They ended after the jobs were read, and could hide a missing row.
    found = in_lifetime.filter(claim__lte=max(counts)).count()
    return anywhere if found < expected else in_lifetime


def _count_recorded(job: ActiveJob | CompletedJob) -> int:
    """Return how many rows the job should have in ``job_attempts``."""
    return job.claims - 1 if job.status in _ATTEMPTS_WITHOUT_ROW else job.claims


def find_errors(*jobs: ActiveJob | CompletedJob) -> dict[int, str | None]:
    """Return the latest error of each job that has not succeeded, since its last redrive."""
    sources: dict[int, CompletedJob | JobAttempt] = {
        job.id: job for job in jobs if isinstance(job, CompletedJob)
    }
    # An unfinished job has no error in its own row, so take it from its latest failed attempt.
    if tried := {job.id: job for job in jobs if job.id not in sources and _count_recorded(job)}:
        failures = _recorded_attempts(*tried.values()).filter(error_class__isnull=False)
        latest = failures.order_by("job_id", "-claim").distinct("job_id")
        for attempt in latest.only("job_id", "generation", "error_message", "error_class"):
            if attempt.generation == tried[attempt.job_id].generation:
                sources[attempt.job_id] = attempt
    return {
        job_id: source.error_message or source.error_class for job_id, source in sources.items()
    }


def _last_attempt(job: Any) -> JobAttempt:
    """Build an unsaved JobAttempt for a job's running or successful attempt, which has no row."""
    # Any: these columns are nullable on a job, but are set once it has been claimed.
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
