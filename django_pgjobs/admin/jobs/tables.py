"""The two tables of jobs, as far as a user may see them.

Everything that the admin shows or changes of jobs starts here, and so from the ``get_queryset`` of
each table's admin: a project that limits that limits every list, count, search and act.
"""

from __future__ import annotations

from typing import Any

from django.db import models
from django.http import HttpRequest

from ...models import ActiveJob, CompletedJob
from ...models.jobs import find_among
from ..base import is_storable


def visible_jobs(site: Any, request: HttpRequest) -> dict[Any, models.QuerySet[Any]]:
    """Return the rows that the user may see, by the model of their table.

    Args:
        site: of the admin.
        request: of the user.
    """
    pages = [
        site.get_model_admin(model)
        for model in (ActiveJob, CompletedJob)
        if site.is_registered(model)
    ]
    return {
        page.model: _ungrouped(page.get_queryset(request))
        for page in pages
        if page.has_view_permission(request)
    }


def _ungrouped(jobs: models.QuerySet[Any]) -> models.QuerySet[Any]:
    """Return the same rows without GROUP BY.

    Django groups by the id alone, which to PostgreSQL is only a part of the history's key.
    """
    if jobs.query.group_by is None:
        return jobs
    same = models.Exists(jobs.filter(pk=models.OuterRef("pk")))
    rows: models.QuerySet[Any] = jobs.model.objects.using(jobs.db).filter(same)
    return rows


def find_visible_job(site: Any, request: HttpRequest, job_id: int) -> Any:
    """Return a job, whichever table it is in; None if the user may not see it."""
    return find_among(visible_jobs(site, request), job_id) if is_storable(job_id) else None
