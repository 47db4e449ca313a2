"""The schedules that are due next, each with its last run, for the overview."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from ...administration.access.actors import Actor
from ...administration.access.tenants import tenants_of, within
from ...models import ActiveJob, CompletedJob, CronSchedule
from ...store.maintenance.partitions import CLOCK_SKEW
from ..common.markup import short_class

_AT_MOST: Final = 5


@dataclass(frozen=True, slots=True)
class NextSchedule:
    """A schedule and the state of its latest job.

    Attributes:
        schedule: The schedule.
        job: Its latest job, or None if there is none or it has been deleted.
        took: The duration of that job's last attempt, or None if the job is unfinished.
        error: The job's error class, or empty.
    """

    schedule: CronSchedule
    job: ActiveJob | CompletedJob | None = None
    took: timedelta | None = None
    error: str = ""


def read_next_schedules(user: Actor) -> list[NextSchedule]:
    """Return the next schedules of the tenants that the user may see, soonest first."""
    enabled = CronSchedule.objects.filter(enabled=True, removed_at__isnull=True)
    visible = within(enabled, tenants_of(user))
    schedules = list(visible.order_by("next_run_at")[:_AT_MOST])
    fired = [schedule for schedule in schedules if schedule.last_job_id]
    keys = [schedule.last_job_id for schedule in fired]
    history = CompletedJob.objects.only("status", "locked_at", "completed_at", "error_class")
    if fired:
        since = min(schedule.last_run_at or schedule.created_at for schedule in fired)
        history = history.filter(completed_at__gt=since - CLOCK_SKEW)
    tables = (ActiveJob.objects.only("status"), history)
    jobs = {job.pk: job for table in tables for job in table.filter(pk__in=keys)}
    return [_with_last_run(one, jobs.get(one.last_job_id)) for one in schedules]


def _with_last_run(schedule: CronSchedule, job: ActiveJob | CompletedJob | None) -> NextSchedule:
    if not isinstance(job, CompletedJob):
        return NextSchedule(schedule, job)
    took = job.completed_at - job.locked_at if job.locked_at else None
    return NextSchedule(schedule, job, took, short_class(job.error_class))
