"""The timeline on a job's page: its enqueue, its attempts, its redrives and its current state."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Final

from django.http import HttpRequest

from ...handler.encryption import show_log
from ...models import ActiveJob, CompletedJob, JobAttempt, JobWorker
from ...models.jobs import id_of_completing_job
from ...operations.access.actors import has_permission
from ...states import JobStatus
from ...utils.translation import gettext as _
from ..common.links import admin_url
from ..common.pagers import Paged
from ..steps.timeline import TimelineRow
from ..steps.workflow import Workflow
from .columns import error_text
from .headlines import is_task_retry

#: The state whose color an attempt's outcome gets. Other outcomes get the color of ``failed``.
_COLORS: Final = {"released": "retryable", "snoozed": "retryable", "cancelled": "cancelled"}


@dataclass(frozen=True, slots=True)
class Event:
    """A past or upcoming event in a job's timeline.

    Attributes:
        at: The time.
        text: The description.
        color: The state whose color to use, or empty for plain text.
        detail: A second line of text.
        took: The attempt's duration.
        worker: The id of the worker that ran the attempt.
        worker_url: Its page, if it is still running and the user may see it.
        claim: The attempt's claim number, if it has an error to link to.
        log: The handler's log, or None if the user may not see payloads.
    """

    at: datetime | None
    text: str
    color: str = ""
    detail: str = ""
    took: timedelta | None = None
    worker: str = ""
    claim: int | None = None
    log: str | None = None
    worker_url: str = ""


def list_events(
    workflow: Workflow, attempt_page: Paged[JobAttempt], *, shows_payloads: bool
) -> list[Event]:
    """Return the events for one page of a job's attempts, oldest first.

    ``attempt_page`` has the newest attempt first. Only the page with the latest attempts ends with
    the job's current state, and not even that one if the job is suspended at a wait.
    """
    job = workflow.job
    is_newest = not attempt_page.previous
    attempts = attempt_page[::-1]
    events = list(
        _past_events(
            job, attempts, workflow.rows, is_newest=is_newest, shows_payloads=shows_payloads
        )
    )
    if is_newest and not workflow.wait:
        events += _last_events(job, shows_payloads=shows_payloads)
    return events


def _past_events(
    job: ActiveJob | CompletedJob,
    attempts: Sequence[JobAttempt],
    steps: Sequence[TimelineRow],
    *,
    is_newest: bool,
    shows_payloads: bool,
) -> Iterator[Event]:
    """Yield the timeline's events for the enqueue, each of ``attempts``, and each redrive.

    ``attempts`` are oldest first, and ``is_newest`` says that they include the latest one.
    """
    yield Event(job.created_at, _("Enqueued"))
    generation = 0
    for attempt in attempts:
        if attempt.generation > generation:
            generation = attempt.generation
            yield Event(attempt.started_at, _("Retried manually"))
        values = {"attempt": attempt.attempt, "outcome": attempt.get_outcome_display()}
        outcome = attempt.outcome
        # A step's failure and a suspension are both stored as a snooze.
        if outcome == "snoozed" and attempt.fingerprint:
            outcome = "failed"
            values["outcome"] = _("failed in a step")
        elif outcome == "snoozed" and any(row.waits_at(attempt.finished_at) for row in steps):
            values["outcome"] = _("suspended")
        if is_task_retry(job, attempt):
            text = _("the task asked for a retry")
        else:
            text = _("attempt %(attempt)d %(outcome)s") % values
        has_killed_job = is_newest and job.status == JobStatus.DEAD and attempt is attempts[-1]
        color = "dead" if has_killed_job else _COLORS.get(outcome, "failed")
        yield Event(
            attempt.started_at,
            text,
            color,
            detail=error_text(attempt, shows_payloads=shows_payloads),
            took=attempt.duration,
            worker=attempt.worker_id,
            claim=attempt.claim if attempt.error_class else None,
            log=show_log(job.pk, attempt.log) if shows_payloads else None,
        )
    if is_newest and job.generation > generation:
        yield Event(job.locked_at or job.scheduled_at, _("Retried manually"))


def _last_events(job: ActiveJob | CompletedJob, *, shows_payloads: bool) -> Iterator[Event]:
    """Yield the event for the job's current state, if that has no row among the attempts."""
    values = {"attempt": job.attempt, "next": job.attempt + 1, "most": job.max_attempts}
    worker = job.locked_by or ""
    match job:
        case ActiveJob(status=JobStatus.RUNNING):
            text = _("attempt %(attempt)d running") % values
            yield Event(job.locked_at, text, "running", worker=worker)
        case CompletedJob() if id_of_completing_job(job):
            # Another job has done this job's work.
            yield Event(job.completed_at, _("completed without running"), "completed")
        case CompletedJob(status=JobStatus.COMPLETED):
            text = _("attempt %(attempt)d completed") % values
            took = job.completed_at - job.locked_at if job.locked_at else None
            log = show_log(job.pk, job.log) if shows_payloads else None
            yield Event(job.locked_at, text, "completed", took=took, worker=worker, log=log)
        case CompletedJob(status=JobStatus.CANCELLED):
            yield Event(job.completed_at, _("cancelled"), "cancelled")
        case ActiveJob(status=JobStatus.SCHEDULED | JobStatus.FAILED | JobStatus.RETRYABLE):
            yield Event(job.scheduled_at, _("Attempt %(next)d of %(most)d is due") % values)


def link_workers(request: HttpRequest, events: list[Event]) -> list[Event]:
    """Add the URL of each worker that still exists, if the user may view workers."""
    ids = {event.worker for event in events if event.worker}
    if not (ids and has_permission(request.user, "django_pgjobs.view_jobworker")):
        return events
    urls = {
        worker: admin_url(request, "jobworker", "change", worker)
        for worker in JobWorker.objects.filter(pk__in=ids).values_list("pk", flat=True)
    }
    return [replace(event, worker_url=urls.get(event.worker, "")) for event in events]
