"""The jobs that a schedule has enqueued and that still start after it is paused or deleted."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection

from django.db.models import TextField
from django.db.models.fields.json import KT
from django.db.models.functions import Cast

from ...models import ActiveJob, CronSchedule
from ...schema.job_meta import SCHEDULE
from ...states import JobStatus


def list_waiting_runs(schedules: Collection[CronSchedule]) -> dict[int, list[int]]:
    """Return the ids of the unfinished jobs that aren't running, by the id of their schedule."""
    jobs = (
        ActiveJob.objects.exclude(status=JobStatus.RUNNING)
        # Without the cast, Django would compare the names as JSON.
        .annotate(schedule=Cast(KT(f"meta__{SCHEDULE}"), TextField()))
        .filter(
            schedule__in={schedule.name for schedule in schedules},
            tenant_id__in={schedule.tenant_id for schedule in schedules},
        )
    )
    job_ids: defaultdict[tuple[str, int], list[int]] = defaultdict(list)
    for name, tenant, job_id in jobs.values_list("schedule", "tenant_id", "pk"):
        job_ids[name, tenant].append(job_id)
    return {row.pk: sorted(job_ids[row.name, row.tenant_id]) for row in schedules}
