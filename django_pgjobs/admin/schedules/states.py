"""The states by which the schedule list can be filtered."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from django.db import models
from django.db.models import Min, Q
from django.db.models.functions import Now

from ...models import ActiveJob, CompletedJob, CronSchedule
from ...policies import NEVER
from ...states import JobStatus
from ...store.history import CLOCK_SKEW
from ...utils.translation import gettext_lazy as _

#: A schedule is late once it has been due for this long.
LATE_AFTER: Final = timedelta(minutes=1)

#: ``CronSchedule.has_ended`` as a condition.
_HAS_ENDED: Final = Q(next_run_at__year__gte=NEVER.year)

STATES: Final = {
    "active": _("Active"),
    "failing": _("Failing"),
    "paused": _("Paused"),
    "ended": _("Ended"),
    "removed": _("Removed from code"),
}


def in_state(rows: models.QuerySet[CronSchedule], state: str) -> models.QuerySet[CronSchedule]:
    """Return the schedules in one of ``STATES``. The failing ones are also active."""
    if state == "removed":
        return rows.filter(removed_at__isnull=False)
    if state == "paused":
        return rows.filter(removed_at=None, enabled=False)
    ended_filter = _HAS_ENDED if state == "ended" else ~_HAS_ENDED
    rows = rows.filter(ended_filter, removed_at=None, enabled=True)
    return rows.filter(_is_failing(rows)) if state == "failing" else rows


def _is_failing(rows: models.QuerySet[CronSchedule]) -> Q:
    """Return the condition that a schedule can't fire, is late, or that its last job failed."""
    condition = ~Q(problem="") | Q(next_run_at__lt=Now() - LATE_AFTER)
    if since := rows.aggregate(since=Min("last_run_at"))["since"]:
        retrying = ActiveJob.objects.filter(status=JobStatus.FAILED)
        dead = CompletedJob.objects.filter(
            status=JobStatus.DEAD, completed_at__gte=since - CLOCK_SKEW
        )
        condition |= Q(last_job_id__in=retrying.values("pk"))
        condition |= Q(last_job_id__in=dead.values("pk"))
    return condition
