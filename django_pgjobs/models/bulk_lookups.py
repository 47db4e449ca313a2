"""Look up many jobs by id, with a fixed number of queries."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from django.db.models import QuerySet

from .jobs import ActiveJob, BaseJob, CompletedJob


def find_jobs_in(
    tables: Mapping[Any, QuerySet[Any]], ids: Iterable[int]
) -> list[ActiveJob | CompletedJob]:
    """Like ``find_job_in``, for many ids. Avoids locking partitions that have none of the jobs."""
    jobs: list[ActiveJob | CompletedJob] = []
    missing = set(ids)

    def read(model: type[BaseJob], candidate_ids: set[int], **bounds: object) -> None:
        # Django runs no query for an empty set.
        jobs.extend(tables[model].filter(pk__in=candidate_ids & missing, **bounds))
        missing.difference_update(job.id for job in jobs)

    read(ActiveJob, missing)
    if missing:
        # Ask when each job finished first, so that the query reads only those days' partitions.
        search = "SELECT id, completed_at FROM pgjobs_find_finished(%s::bigint[])"
        finished = CompletedJob.objects.raw(search, [list(missing)])
        end_times = {job.id: job.completed_at for job in finished}
        read(CompletedJob, set(end_times), completed_at__in=set(end_times.values()))
        # A job may have been redriven between the queries, and may even have finished again.
        read(ActiveJob, missing)
        read(CompletedJob, set(end_times))
    return jobs
