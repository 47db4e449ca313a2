"""The schedules that are due next, each with its last run, for the overview."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

from ...administration.tenants import tenants_of, within
from ...models import ActiveJob, CompletedJob, CronSchedule
from ...store.bundles import Bundle
from ...store.maintenance.partitions import CLOCK_SKEW

_AT_MOST: Final = 5


@dataclass(frozen=True, slots=True)
class NextSchedule:
    """A schedule, and how its last job stands.

    Attributes:
        schedule: its row.
        job: the last one, unfinished or finished; None if there is none, or not any more.
        took: how long its last attempt did; None while it is unfinished.
        error: class of the error of which it is dead; else empty.
    """

    schedule: CronSchedule
    job: Any = None
    took: timedelta | None = None
    error: str = ""


def read_next_schedules(user: Any) -> list[NextSchedule]:
    """Return the next schedules of the tenants that a user may see, the first one first."""
    enabled = CronSchedule.objects.filter(
        enabled=True, removed_at__isnull=True, next_run_at__isnull=False
    )
    visible = within(enabled, tenants_of(user))
    schedules = list(visible.order_by("next_run_at")[:_AT_MOST])
    fired = [schedule for schedule in schedules if schedule.last_job_id]
    keys = [schedule.last_job_id for schedule in fired]
    history = CompletedJob.objects.only("status", "locked_at", "completed_at", "error_class")
    if fired:
        since = min(schedule.last_run_at or schedule.created_at for schedule in fired)
        history = history.filter(completed_at__gt=since - CLOCK_SKEW)
    bundle = Bundle()
    unfinished = bundle.rows(ActiveJob.objects.only("status").filter(pk__in=keys))
    finished = bundle.rows(history.filter(pk__in=keys))
    jobs = {job.pk: job for job in (*unfinished(), *finished())}
    return [_with_last_run(schedule, jobs) for schedule in schedules]


def _with_last_run(schedule: CronSchedule, jobs: dict[int, Any]) -> NextSchedule:
    job = jobs.get(schedule.last_job_id or 0)
    if not isinstance(job, CompletedJob):
        return NextSchedule(schedule, job)
    took = job.completed_at - job.locked_at if job.locked_at else None
    return NextSchedule(schedule, job, took, (job.error_class or "").rpartition(".")[2])
