"""The steps of a job, and what a suspended job is waiting for.

A *wait* is a step in which a job is suspended: it sleeps, or waits for a message, a job or a
batch. Such a job has the status ``RETRYABLE``, as does one that waits to retry a failed step. A
message's *topic* is the name that it was sent with.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any, Final

from django.db.models import BooleanField, Count, Exists, Func, OuterRef, Q, QuerySet, Subquery
from django.db.models.functions import Coalesce
from django.db.models.lookups import IsNull

from ...models import ActiveJob
from ...models.jobs import BaseJob
from ...models.steps import JobMessage, JobStep, current_waits
from ...parsing.suggestions import find_misspelled
from ...states import JobStatus
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..status.stalls import describe_misnamed
from .holds import Hold, rounded_duration

_WAITS: Final = {
    "sleep": gettext_lazy("Sleeping in step '%(name)s'"),
    "receive": gettext_lazy("Waiting for the message '%(name)s'"),
    "job": gettext_lazy("Waiting for job #%(id)s"),
    "batch": gettext_lazy("Waiting for batch #%(id)s"),
}


def steps_of(job: BaseJob) -> QuerySet[JobStep]:
    """Return the steps of a job, in the order in which it reached them."""
    return JobStep.objects.filter(job_id=job.pk).order_by("position")


def find_waits(jobs: Iterable[BaseJob]) -> dict[int, JobStep]:
    """Return the first step that each suspended job is waiting in, by job id."""
    ids = [job.pk for job in jobs if job.status == JobStatus.RETRYABLE]
    # In descending order, so that a job's first step overwrites its later ones.
    return {step.job_id: step for step in current_waits(job_id__in=ids).order_by("-position")}


def find_wait(job: BaseJob) -> JobStep | None:
    """Return the step that a job is waiting in, or None if it is not suspended."""
    return find_waits([job]).get(job.pk)


def has_id_in(ids: QuerySet[Any]) -> Func:
    """Like ``pk__in``, but planned as a lookup of each id, and never as a scan of the table."""
    any_id = Subquery(ids, template="ANY (ARRAY(%(subquery)s))")
    template = "%(expressions)s"
    return Func("pk", any_id, template=template, arg_joiner=" = ", output_field=BooleanField())


def count_waits(jobs: QuerySet[Any]) -> QuerySet[Any]:
    """Return the name of each wait, and how many of the jobs are suspended at it, most first."""
    waits = current_waits(job_id__in=jobs.order_by().values("pk")).values_list("name")
    counted: QuerySet[Any] = waits.annotate(jobs=Count("*")).order_by("-jobs", "name")
    return counted


def _current_retries(**lookups: Any) -> QuerySet[JobStep]:
    """Return the matching steps that their jobs are waiting to retry.

    See fragments/repairs.sql.
    """
    job = ActiveJob.objects.filter(pk=OuterRef("job_id"), status=JobStatus.RETRYABLE)
    failed = JobStep.objects.filter(kind="step", result=None, error__isnull=False)
    claim = Subquery(job.values("claims")[:1])
    return failed.filter(deadline__isnull=False, claim=claim, **lookups)


def is_retrying_step() -> Q:
    """Return the condition that a job waits for the next try of a step."""
    # Unlike EXISTS, this is never planned as a scan of all steps.
    step = Subquery(_current_retries(job_id=OuterRef("pk")).values("job_id")[:1])
    return Q(IsNull(step, False))


def find_step_retries(jobs: Iterable[BaseJob]) -> dict[int, JobStep]:
    """Return the first step that each job is about to try again, by job id."""
    ids = [job.pk for job in jobs if job.status == JobStatus.RETRYABLE]
    steps = _current_retries(job_id__in=ids).defer("error").order_by("-position")
    return {step.job_id: step for step in steps}


def unread_messages(job: BaseJob) -> QuerySet[Any]:
    """Return the messages that a job has not received, each with the name it was ``sent_as``."""
    sent = JobMessage.objects.filter(job_id=job.pk, payload__isnull=False)
    # A message has been received if a finished wait names it, in ``message`` or else by its name.
    readers = steps_of(job).filter(kind="receive", finished_at__isnull=False, timed_out=False)
    readers = readers.alias(read=Coalesce("message", "name")).filter(read=OuterRef("name"))
    unread = sent.filter(~Exists(readers))
    named: QuerySet[Any] = unread.annotate(sent_as=Coalesce("topic", "name"))
    return named


def awaited_message_names(wait: JobStep) -> list[str]:
    """Return the names of the messages that end a wait."""
    return wait.topics or [wait.name]


def find_failed_step(job: BaseJob) -> JobStep | None:
    """Return the step of a job that failed last, if any."""
    return steps_of(job).filter(error__isnull=False).order_by("finished_at").last()


def describe_wait(wait: JobStep) -> str:
    """Say what a suspended job is waiting for, without a period at the end."""
    return str(_WAITS[wait.kind]) % {
        "name": "' / '".join(awaited_message_names(wait)),
        "id": wait.awaited_id,
    }


def describe_deadline(wait: JobStep, now: datetime) -> str:
    """Say when a wait ends if nothing happens."""
    if wait.deadline is None:
        return _("It has no timeout.")
    text = (
        _("It wakes up in %(time)s.") if wait.kind == "sleep" else _("It times out in %(time)s.")
    )
    return text % {"time": rounded_duration(max(wait.deadline, now) - now)}


def explain_wait(job: ActiveJob, wait: JobStep, now: datetime) -> Hold:
    """Explain why a job is suspended, and which job has to finish first."""
    text = _("Job #%(job)d: %(wait)s.") % {"job": job.pk, "wait": describe_wait(wait)}
    first_id = None
    is_over = False
    if wait.kind == "receive":
        is_over = unread_messages(job).filter(sent_as__in=awaited_message_names(wait)).exists()
        names = unread_messages(job).values_list("sent_as", flat=True).distinct()
        # Point out an unread message whose name looks like a misspelling of the awaited one.
        if not is_over:
            for name in names[:20]:
                if meant := find_misspelled(name, awaited_message_names(wait)):
                    text += f" {describe_misnamed(name, meant)}"
    elif wait.is_watched:
        # A watched wait is for a job or batch on this shard.
        awaited = {"batch_id" if wait.kind == "batch" else "id": wait.awaited_id}
        jobs = ActiveJob.objects.filter(**awaited).order_by("id")
        first_id = jobs.values_list("id", flat=True).first()
        is_over = first_id is None
    if is_over:
        outlook = _("The wait is over, and it will continue within seconds.")
    else:
        outlook = describe_deadline(wait, now)
    return Hold(f"{text} {outlook}", job_id=first_id, is_over=is_over)
