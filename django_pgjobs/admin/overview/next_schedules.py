"""The overview's section of the schedules that are due next, each with its latest job."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from django.db.models.expressions import RawSQL
from django.http import HttpRequest

from ...conf import get_connection
from ...models import ActiveJob, CompletedJob, CronSchedule
from ...monitoring.tenant_keys import visible_tenant_keys
from ...operations.access.actors import Actor
from ...operations.access.tenants import filter_by_tenants, tenant_scope
from ...operations.tenant_names import read_tenant_names
from ...states import JobStatus
from ...store.history import CLOCK_SKEW
from ...store.monitoring.lists import list_runs
from ...store.monitoring.tenant_keys import StoredKey
from ..common.base import may_see_payloads
from ..common.markup import short_class_name
from ..schedules.list_page import in_state

_SCHEDULES_AT_MOST: Final = 5

#: The model has no such field. See definitions/tenancy/schedule_keys.py.
_TENANT_KEY: Final = RawSQL("cron_schedules.tenant_key", ())

#: A schedule's latest job is among this many runs, of which the later ones were skipped.
_RUNS_READ: Final = 10


@dataclass(frozen=True, slots=True)
class NextSchedule:
    """A schedule and the state of its latest job.

    Attributes:
        schedule: The schedule.
        status: That of its latest job, or None if there is none or it was purged.
        took: The duration of that job's last attempt, or None if the job is unfinished.
        error: The job's error class, or empty.
    """

    schedule: CronSchedule
    status: JobStatus | None = None
    took: timedelta | None = None
    error: str = ""


def read_next_schedules(user: Actor) -> list[NextSchedule]:
    """Return the next schedules of the tenants that the user may see, soonest first."""
    visible = filter_by_tenants(in_state(CronSchedule.objects.all(), "active"), tenant_scope(user))
    schedules = list(
        visible.annotate(stored_key=_TENANT_KEY).order_by("next_run_at")[:_SCHEDULES_AT_MOST]
    )
    fired = [schedule for schedule in schedules if schedule.last_job_id]
    job_ids = [schedule.last_job_id for schedule in fired if schedule.last_job_id]
    history = CompletedJob.objects.only("status", "locked_at", "completed_at", "error_class")
    if fired:
        since = min(schedule.last_run_at or schedule.created_at for schedule in fired)
        history = history.filter(completed_at__gt=since - CLOCK_SKEW)
    tables = (ActiveJob.objects.only("status"), history)
    jobs = {job.pk: job for table in tables for job in table.filter(pk__in=job_ids)}
    deleted = _read_deleted_runs(
        [schedule for schedule in fired if schedule.last_job_id not in jobs]
    )
    return [
        deleted.get(schedule.pk) or _with_last_run(schedule, jobs.get(schedule.last_job_id or 0))
        for schedule in schedules
    ]


def _read_deleted_runs(schedules: list[CronSchedule]) -> dict[int, NextSchedule]:
    """Return, by id, the schedules whose latest job was deleted early by a retention rule."""
    by_id = {schedule.pk: schedule for schedule in schedules}
    runs = list_runs(get_connection(), list(by_id), limit=_RUNS_READ) if by_id else []
    return {
        run.schedule_id: NextSchedule(by_id[run.schedule_id], JobStatus(run.status), run.took)
        for run in runs
        if run.status and run.job_id == by_id[run.schedule_id].last_job_id
    }


def read_schedule_tenant_labels(request: HttpRequest, rows: list[NextSchedule]) -> dict[int, str]:
    """Return the names or keys of the schedules' tenants, by id."""
    keys = [StoredKey(row.schedule.tenant_id, vars(row.schedule)["stored_key"]) for row in rows]
    names = read_tenant_names(key.tenant_id for key in keys)
    return visible_tenant_keys(keys, shows_payloads=may_see_payloads(request)) | names


def _with_last_run(schedule: CronSchedule, job: ActiveJob | CompletedJob | None) -> NextSchedule:
    if not isinstance(job, CompletedJob):
        return NextSchedule(schedule, JobStatus(job.status) if job else None)
    took = job.completed_at - job.locked_at if job.locked_at else None
    return NextSchedule(schedule, JobStatus(job.status), took, short_class_name(job.error_class))
